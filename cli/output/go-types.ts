/**
 * The types of Docker's API as its Go client declares them. Go templates print a value according to its type, which decides the
 * order of fields, the zero values of absent fields, and the format of times and durations. Pure data, read by go-value.ts.
 *
 * A field is `Name:type`. `Name?` is left out of JSON when it is empty, `Name=name` has another name in JSON, and `...Type` is an
 * embedded struct. `*` is a pointer, `[]` a list and `map:` a map from strings to the type.
 */
export const apiTypes: Readonly<Record<string, string>> = {
  Version: 'Index?:int',
  Meta: 'Version:Version CreatedAt:time UpdatedAt:time',
  Annotations: 'Name?:string Labels:map:string',
  Driver: 'Name?:string Options?:map:string',
  TLSInfo: 'TrustRoot?:string CertIssuerSubject?:bytes CertIssuerPublicKey?:bytes',
  Platform: 'Architecture?:string OS?:string',

  Node: 'ID:string ...Meta Spec:NodeSpec Description:NodeDescription Status:NodeStatus ManagerStatus?:*ManagerStatus',
  NodeSpec: '...Annotations Role?:string Availability?:string',
  NodeDescription:
    'Hostname?:string Platform:Platform Resources:Resources Engine:EngineDescription TLSInfo:TLSInfo CSIInfo?:[]any',
  EngineDescription: 'EngineVersion?:string Labels?:map:string Plugins?:[]PluginDescription',
  PluginDescription: 'Type?:string Name?:string',
  NodeStatus: 'State?:string Message?:string Addr?:string',
  ManagerStatus: 'Leader?:bool Reachability?:string Addr?:string',

  Service:
    'ID:string ...Meta Spec:ServiceSpec PreviousSpec?:*ServiceSpec Endpoint:Endpoint UpdateStatus?:*UpdateStatus ServiceStatus?:*ServiceStatus JobStatus?:*JobStatus',
  ServiceSpec:
    '...Annotations TaskTemplate:TaskSpec Mode:ServiceMode UpdateConfig?:*UpdateConfig RollbackConfig?:*UpdateConfig Networks?:[]NetworkAttachmentConfig EndpointSpec?:*EndpointSpec',
  ServiceMode:
    'Replicated?:*ReplicatedService Global?:*Empty ReplicatedJob?:*ReplicatedJob GlobalJob?:*Empty',
  Empty: '',
  ReplicatedService: 'Replicas?:*int',
  ReplicatedJob: 'MaxConcurrent?:*int TotalCompletions?:*int',
  UpdateConfig:
    'Parallelism:int Delay?:duration FailureAction?:string Monitor?:duration MaxFailureRatio:float Order:string',
  UpdateStatus: 'State?:string StartedAt?:*time CompletedAt?:*time Message?:string',
  ServiceStatus: 'RunningTasks:int DesiredTasks:int CompletedTasks:int',
  JobStatus: 'JobIteration:Version LastExecution:time',
  Endpoint: 'Spec:EndpointSpec Ports?:[]PortConfig VirtualIPs?:[]EndpointVirtualIP',
  EndpointSpec: 'Mode?:string Ports?:[]PortConfig',
  EndpointVirtualIP: 'NetworkID?:string Addr?:string',
  PortConfig: 'Name?:string Protocol?:string TargetPort?:int PublishedPort?:int PublishMode?:string',
  NetworkAttachmentConfig: 'Target?:string Aliases?:[]string DriverOpts?:map:string',

  TaskSpec:
    'ContainerSpec?:*ContainerSpec PluginSpec?:*any NetworkAttachmentSpec?:*any Resources?:*ResourceRequirements RestartPolicy?:*RestartPolicy Placement?:*Placement Networks?:[]NetworkAttachmentConfig LogDriver?:*Driver ForceUpdate:int Runtime?:string',
  ResourceRequirements: 'Limits?:*Limit Reservations?:*Resources',
  Limit: 'NanoCPUs?:int MemoryBytes?:int Pids?:int',
  Resources: 'NanoCPUs?:int MemoryBytes?:int GenericResources?:[]GenericResource',
  GenericResource: 'NamedResourceSpec?:*NamedResource DiscreteResourceSpec?:*DiscreteResource',
  NamedResource: 'Kind?:string Value?:string',
  DiscreteResource: 'Kind?:string Value?:int',
  RestartPolicy: 'Condition?:string Delay?:*duration MaxAttempts?:*int Window?:*duration',
  Placement:
    'Constraints?:[]string Preferences?:[]PlacementPreference MaxReplicas?:int Platforms?:[]Platform',
  PlacementPreference: 'Spread:*SpreadOver',
  SpreadOver: 'SpreadDescriptor:string',
  ContainerSpec: [
    'Image?:string Labels?:map:string Command?:[]string Args?:[]string Hostname?:string Env?:[]string Dir?:string User?:string',
    'Groups?:[]string Privileges?:*Privileges Init?:*bool StopSignal?:string TTY?:bool OpenStdin?:bool ReadOnly?:bool',
    'Mounts?:[]Mount StopGracePeriod?:*duration Healthcheck?:*HealthConfig Hosts?:[]string DNSConfig?:*DNSConfig',
    'Secrets?:[]*SecretReference Configs?:[]*ConfigReference Isolation?:string Sysctls?:map:string CapabilityAdd?:[]string',
    'CapabilityDrop?:[]string Ulimits?:[]*Ulimit OomScoreAdj?:int',
  ].join(' '),
  Privileges:
    'CredentialSpec:*CredentialSpec SELinuxContext:*SELinuxContext Seccomp?:*SeccompOpts AppArmor?:*AppArmorOpts NoNewPrivileges:bool',
  CredentialSpec: 'Config:string File:string Registry:string',
  SELinuxContext: 'Disable:bool User:string Role:string Type:string Level:string',
  SeccompOpts: 'Mode?:string Profile?:bytes',
  AppArmorOpts: 'Mode?:string',
  DNSConfig: 'Nameservers?:[]string Search?:[]string Options?:[]string',
  HealthConfig:
    'Test?:[]string Interval?:duration Timeout?:duration StartPeriod?:duration StartInterval?:duration Retries?:int',
  Ulimit: 'Name:string Hard:int Soft:int',
  Mount:
    'Type?:string Source?:string Target?:string ReadOnly?:bool Consistency?:string BindOptions?:*BindOptions VolumeOptions?:*VolumeOptions ImageOptions?:*any TmpfsOptions?:*TmpfsOptions ClusterOptions?:*any',
  BindOptions:
    'Propagation?:string NonRecursive?:bool CreateMountpoint?:bool ReadOnlyNonRecursive?:bool ReadOnlyForceRecursive?:bool',
  VolumeOptions: 'NoCopy?:bool Labels?:map:string Subpath?:string DriverConfig?:*Driver',
  TmpfsOptions: 'SizeBytes?:int Mode?:mode Options?:[]any',
  FileTarget: 'Name:string UID:string GID:string Mode:mode',
  SecretReference: 'File:*FileTarget SecretID:string SecretName:string',
  ConfigReference: 'File?:*FileTarget Runtime?:*Empty ConfigID:string ConfigName:string',

  Secret: 'ID:string ...Meta Spec:SecretSpec',
  SecretSpec: '...Annotations Data?:bytes Driver?:*Driver Templating?:*Driver',
  Config: 'ID:string ...Meta Spec:ConfigSpec',
  ConfigSpec: '...Annotations Data?:bytes Templating?:*Driver',

  Network: [
    'Name:string ID=Id:string Created:time Scope:string Driver:string EnableIPv4:bool EnableIPv6:bool IPAM:IPAM Internal:bool',
    'Attachable:bool Ingress:bool ConfigFrom:NetworkReference ConfigOnly:bool Containers:map:EndpointResource',
    'Options:map:string Labels:map:string Peers?:[]PeerInfo',
  ].join(' '),
  IPAM: 'Driver:string Options:map:string Config:[]IPAMConfig',
  IPAMConfig: 'Subnet?:string IPRange?:string Gateway?:string AuxAddress=AuxiliaryAddresses?:map:string',
  NetworkReference: 'Network:string',
  EndpointResource: 'Name:string EndpointID:string MacAddress:string IPv4Address:string IPv6Address:string',
  PeerInfo: 'Name:string IP:string',

  ServerVersion: [
    'Platform:VersionPlatform Components?:[]Component Version:string APIVersion=ApiVersion:string',
    'MinAPIVersion?:string GitCommit:string GoVersion:string Os:string Arch:string KernelVersion?:string Experimental?:bool',
    'BuildTime?:string',
  ].join(' '),
  VersionPlatform: 'Name:string',
  Component: 'Name:string Version:string Details?:map:string',
  ClientVersion:
    'Version?:string APIVersion=ApiVersion?:string DefaultAPIVersion?:string GitCommit?:string GoVersion?:string Os?:string Arch?:string BuildTime?:string Context:string',
  Versions: 'Client:ClientVersion Server:*ServerVersion',

  Info: [
    'ID:string Containers:int ContainersRunning:int ContainersPaused:int ContainersStopped:int Images:int Driver:string',
    'DriverStatus:[]any SystemStatus?:[]any Plugins:EnginePlugins MemoryLimit:bool SwapLimit:bool KernelMemory?:bool',
    'KernelMemoryTCP?:bool CPUCfsPeriod=CpuCfsPeriod:bool CPUCfsQuota=CpuCfsQuota:bool CPUShares:bool CPUSet:bool PidsLimit:bool',
    'IPv4Forwarding:bool Debug:bool NFd:int OomKillDisable:bool NGoroutines:int SystemTime:string LoggingDriver:string',
    'CgroupDriver:string CgroupVersion?:string NEventsListener:int KernelVersion:string OperatingSystem:string OSVersion:string',
    'OSType:string Architecture:string IndexServerAddress:string RegistryConfig:*any NCPU:int MemTotal:int',
    'GenericResources:[]GenericResource DockerRootDir:string HTTPProxy=HttpProxy:string HTTPSProxy=HttpsProxy:string',
    'NoProxy:string Name:string Labels:[]string ExperimentalBuild:bool ServerVersion:string Runtimes:map:any',
    'DefaultRuntime:string Swarm:SwarmInfo LiveRestoreEnabled:bool Isolation:string InitBinary:string ContainerdCommit:Commit',
    'RuncCommit:Commit InitCommit:Commit SecurityOptions:[]string ProductLicense?:string DefaultAddressPools?:[]AddressPool',
    'FirewallBackend?:*FirewallInfo CDISpecDirs:[]string DiscoveredDevices?:[]any Containerd?:*any Warnings:[]string',
    'ClientInfo?:*ClientInfo',
  ].join(' '),
  EnginePlugins: 'Volume:[]string Network:[]string Authorization:[]string Log:[]string',
  Commit: 'ID:string Expected?:string',
  AddressPool: 'Base:string Size:int',
  FirewallInfo: 'Driver:string Info?:[]any',
  ClientInfo: 'Debug:bool ...ClientVersion Plugins:[]any Warnings:[]string',
  SwarmInfo:
    'NodeID:string NodeAddr:string LocalNodeState:string ControlAvailable:bool Error:string RemoteManagers:[]Peer Nodes?:int Managers?:int Cluster?:*ClusterInfo Warnings?:[]string',
  Peer: 'NodeID:string Addr:string',
  ClusterInfo:
    'ID:string ...Meta Spec:ClusterSpec TLSInfo:TLSInfo RootRotationInProgress:bool DefaultAddrPool:[]string SubnetSize:int DataPathPort:int',
  ClusterSpec:
    '...Annotations Orchestration:Orchestration Raft:RaftConfig Dispatcher:DispatcherConfig CAConfig:CAConfig TaskDefaults:TaskDefaults EncryptionConfig:EncryptionConfig',
  Orchestration: 'TaskHistoryRetentionLimit?:*int',
  RaftConfig:
    'SnapshotInterval?:int KeepOldSnapshots?:*int LogEntriesForSlowFollowers?:int ElectionTick:int HeartbeatTick:int',
  DispatcherConfig: 'HeartbeatPeriod?:duration',
  CAConfig:
    'NodeCertExpiry?:duration ExternalCAs?:[]*ExternalCA SigningCACert?:string SigningCAKey?:string ForceRotate?:int',
  ExternalCA: 'Protocol:string URL:string Options?:map:string CACert:string',
  TaskDefaults: 'LogDriver?:*Driver',
  EncryptionConfig: 'AutoLockManagers:bool',
};
