/**
 * The interface to the engine that runs containers. There are two implementations: Docker Engine (docker-engine.ts, the only user of the engine's
 * socket) and a simulation (simulated-engine.ts). Both pass test/agent/engine/compliance.ts.
 *
 * An engine executes requests and reports state. It makes no decisions and knows nothing about the cluster. Methods throw a ShoalError: 'unavailable'
 * while the engine does not answer, 'not-found' for a missing container or image, and 'invalid-argument' or 'permission-denied' with the engine's
 * message for a rejected request.
 */
import type { Duplex } from 'node:stream';
import type { ContainerStream, ExecCommand } from '../../proto/engine/exec-command.ts';
import type { GenericResource, Platform } from '../../proto/objects/objects.ts';
import type { EngineHost, EngineVolumes } from './engine-volumes.ts';
import type { MemorySource } from './memory-reading.ts';

/** A request to create a container, in the engine's format. container-spec.ts builds it. */
export interface ContainerRequest {
  /** The container's name, such as web.1.<task id>. It must be unique on the engine. */
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly image: string;
  /** The body of Docker's POST /containers/create without name: Config, HostConfig, NetworkingConfig. */
  readonly config: Readonly<Record<string, unknown>>;
}

/** The exit code after SIGKILL. */
export const killedExitCode = 137;

export type ContainerPhase = 'created' | 'running' | 'exited' | 'dead';
/**
 * `ended` means that the container exited without failing its health check. `paused` means that the container is paused, or that its health check has
 * neither passed nor failed often enough since the pause. Checks that the host keeps from starting count as a pause.
 */
export type Health = 'none' | 'starting' | 'healthy' | 'unhealthy' | 'ended' | 'paused';

export interface ContainerHealthCheck {
  readonly command: readonly string[];
  readonly timeoutMs: number;
  /** Whether the engine uses a separate health check interval while the container starts. */
  readonly hasStartInterval: boolean;
}

/** The TCP ports on which a container listens, in ascending order. */
export interface Listening {
  readonly ports: readonly number[];
  /** The ports that are open only on a loopback address. */
  readonly loopbackPorts: readonly number[];
}

export interface ContainerState {
  readonly id: string;
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  /** Absent until the container has been inspected, and on engines without images. */
  readonly imageId?: string | undefined;
  readonly phase: ContainerPhase;
  readonly pid: number;
  readonly exitCode: number;
  readonly oomKilled: boolean;
  /** Set when the kernel has killed a process of the last run because the whole node had no memory left. */
  readonly isKilledByNode?: true;
  /** When the kernel last killed a process of the last run, for the node's or the container's memory. Absent if the kernel's log doesn't say. */
  readonly memoryKillAtMs?: number;
  /** The time of the last exit. Absent on engines without real containers. */
  readonly finishedAt?: string;
  /** The result of Engine.endedWithEngine. Absent until that method has been called. */
  readonly endedWithEngine?: boolean;
  /** The engine's error message, such as why the container could not start. Empty when there is no error. */
  readonly error: string;
  readonly health: Health;
  /** The truncated output of the last failed health check. Empty when no check has failed. */
  readonly healthOutput: string;
  /** How many of the engine's checks have failed in a row, and how many make the container unhealthy. Absent when none has failed. */
  readonly failedChecks?: { readonly count: number; readonly limit: number } | undefined;
  /** The container's health check. Absent before the container starts, and when it has no health check. */
  readonly healthCheck?: ContainerHealthCheck;
  /** Set when the container's image or request declares a TCP port. */
  readonly exposesPorts?: true;
  /** Set when the socket table of `pid` is not the container's own: it uses the host's network, or a runtime that may be a sandbox. */
  readonly hidesSockets?: true;
  /** Absent until the container has been inspected, and on engines without networks. */
  readonly network?: {
    readonly hostname: string;
    /** The number of networks that the container is connected to. */
    readonly count: number;
    /** Set if one of them is the engine's default network, on which containers have no names. */
    readonly hasDefaultBridge?: true;
    /** Whether the container may change its own routes and firewall. */
    readonly isAdmin: boolean;
  };
  /** The published ports with their actual host ports. */
  readonly ports: readonly {
    readonly protocol: string;
    readonly targetPort: number;
    readonly publishedPort: number;
  }[];
}

/** `connect` means that the container was connected to a network. */
export type ContainerAction =
  'start' | 'die' | 'oom' | 'destroy' | 'health_status' | 'unpause' | 'connect' | 'rename';

/**
 * An event that causes a container or volume to be inspected again. `engine-lost` means that the event stream broke. `engine-back` is sent whenever the
 * stream opens, including the first time, and means that earlier events may have been missed.
 */
export type EngineEvent =
  | {
      readonly kind: 'container';
      readonly containerId: string;
      readonly action: ContainerAction;
    }
  /** An event of a named volume. */
  | { readonly kind: 'volume'; readonly name: string; readonly action: 'create' | 'destroy' }
  | { readonly kind: 'volume'; readonly name: string; readonly action: 'mount'; readonly containerId: string }
  | { readonly kind: 'engine-lost'; readonly reason: string }
  | { readonly kind: 'engine-back' };

/** Paths on the engine's host, which may not be visible to this process. Both fields may name the same directory. */
export interface EngineDirectories {
  /** The directory that holds volumes and logs. */
  readonly root: string;
  /** The directory that holds images and the containers' files. */
  readonly images: string;
}

export interface EngineDescription {
  /** The engine's id. Nodes that share an engine report the same id. */
  readonly engineId: string;
  readonly hostname: string;
  readonly platform: Platform;
  readonly nanoCpus: number;
  readonly memoryBytes: number;
  readonly engineVersion: string;
  readonly labels: Readonly<Record<string, string>>;
  /** The engine's drivers, and also its CDI devices (type `Device`) and the runtimes that services can ask for (type `Runtime`). */
  readonly plugins: readonly { readonly type: string; readonly name: string }[];
  /** The generic resources in the engine's configuration (node-generic-resources). */
  readonly genericResources: readonly GenericResource[];
  /** Absent when the engine has no disk. */
  readonly directories?: EngineDirectories | undefined;
  /** The engine's name, if it serves Docker's API but Shoal does not work with it. */
  readonly unsupported?: string | undefined;
  /** Whether the engine writes its rules with nftables (`--firewall-backend=nftables`) instead of iptables. */
  readonly usesNftables?: boolean;
  /** Whether the engine confines containers with SELinux. */
  readonly usesSelinux?: boolean;
  /** The host uid and gid of a container's root user, when the engine uses `userns-remap`. */
  readonly remappedRoot?: FileOwner | undefined;
}

export interface FileOwner {
  readonly uid: number;
  readonly gid: number;
}

export interface EngineLogLine {
  readonly stream: 'stdout' | 'stderr';
  /** The line's time, in RFC 3339 format with nanoseconds. */
  readonly timestamp: string;
  /** Attributes that the log driver adds to the line, such as the labels listed in the driver's options. */
  readonly attributes?: Readonly<Record<string, string>>;
  readonly data: Uint8Array;
}

export interface LogOptions {
  readonly stdout: boolean;
  readonly stderr: boolean;
  readonly follow: boolean;
  /** Seconds since the epoch with nine decimal places. */
  readonly since?: string;
  readonly tail?: number;
}

/** A request for a bridge network on the engine. Each cluster network needs one such network. */
export interface EngineNetworkRequest {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly subnets: readonly {
    readonly subnet: string;
    readonly gateway?: string;
    readonly ipRange?: string;
  }[];
  readonly internal: boolean;
  readonly options: Readonly<Record<string, string>>;
}

/** Runs commands in running containers. */
export interface EngineExecs {
  /** Returns the same operations for a stream that is not a command. Absent if the engine has no real containers. */
  forStream?(stream: ContainerStream): EngineExecs;
  /** Like `forStream`, for a stream that carries connections to a TCP port of the container. */
  forPort?(port: number): EngineExecs;
  /** Creates a command without starting it, and resolves with its id. Throws 'already-exists' when the container is not running. */
  create(containerId: string, request: ExecCommand): Promise<string>;
  /**
   * Starts the command. The stream carries its input and output. The output uses Docker's frames unless the command has a
   * terminal. Ending our side closes the command's input. The stream ends when the command exits or the user types the detach
   * keys.
   */
  start(execId: string, tty: boolean): Promise<Duplex>;
  /** Starts the command without attaching to its input and output. */
  startDetached(execId: string): Promise<void>;
  resize(execId: string, height: number, width: number): Promise<void>;
  inspect(execId: string): Promise<{ readonly isRunning: boolean; readonly exitCode: number }>;
}

/** Reads the resource usage of containers. Methods throw 'not-found' when the container does not exist. */
export interface EngineStats {
  /** `cpuNanos` is the CPU time since the container started. `memoryBytes` excludes cached files. */
  measure(containerId: string): Promise<{ readonly cpuNanos: number; readonly memoryBytes: number }>;
  /** Returns the address at which this host reaches the container, or undefined if there is none. */
  address(containerId: string): Promise<string | undefined>;
}

export interface StoredImage {
  readonly id: string;
  /** The id of the parent image if this image was built on this engine, otherwise empty. */
  readonly parentId: string;
  /** The image's names, in the forms NAME:TAG and NAME@DIGEST. */
  readonly tags: readonly string[];
  readonly digests: readonly string[];
  readonly labels: Readonly<Record<string, string>>;
  /** Includes the layers that it shares with other images. */
  readonly sizeBytes: number;
  /** Set if this daemon has pulled the image from a registry: the tags that its pulls have added. */
  readonly pulledTags?: readonly string[] | undefined;
}

export interface StoredContainer extends Pick<ContainerState, 'id' | 'name' | 'labels'> {
  readonly imageId: string;
  readonly isStopped: boolean;
}

export interface StoredContainerDetails {
  /** When the container last exited, or when it was created if it never ran, in ms since the epoch. */
  readonly stoppedAtMs: number;
  readonly hasRestartPolicy: boolean;
  /** Whether the container mounts named volumes, anonymous volumes or host paths. */
  readonly hasVolumes: boolean;
}

/** All images and containers on the engine's disk. Removing an image or container fails while it is in use. */
export interface EngineStorage {
  images(): Promise<StoredImage[]>;
  containers(): Promise<StoredContainer[]>;
  detailsOf(containerId: string): Promise<StoredContainerDetails>;
  /** With `withVolumes`, the container's anonymous volumes are removed too. */
  removeContainer(containerId: string, withVolumes: boolean): Promise<void>;
  removeImage(image: StoredImage): Promise<void>;
}

/** A running container's connection to a cluster network. */
export interface NetworkConnection {
  readonly networkId: string;
  readonly engineNetworkId: string;
  /** The IPv4 address and any IPv6 address, without prefix length. */
  readonly addresses: readonly string[];
  /** Whether the connection was requested without an IPv4 address. */
  readonly isChosenByEngine: boolean;
}

export interface ConnectedContainer {
  readonly id: string;
  readonly name: string;
  readonly isTask: boolean;
  readonly connections: readonly NetworkConnection[];
}

/** The data that the DNS server needs about a container. */
export interface AddressedContainer {
  readonly id: string;
  readonly name: string;
  readonly hostname: string;
  readonly nameservers: readonly string[];
  /** One entry for each of the container's networks. Addresses have no prefix length. */
  readonly endpoints: readonly {
    readonly addresses: readonly string[];
    readonly aliases: readonly string[];
  }[];
}

export interface Pause {
  /** Resumes the containers. */
  end(): void;
  /** Resolves when the containers run again. `isInTime` means that they stayed paused until `end` was called. */
  readonly ended: Promise<{ readonly isInTime: boolean; readonly pausedMs: number }>;
}

/** Stops all processes of running containers for a limited time. */
export interface EnginePauses {
  /** Resolves when all containers are paused. They are resumed after `limitMs` at the latest, or when this process exits. */
  pause(containerIds: readonly string[], limitMs: number): Promise<Pause>;
  /** Ignores containers that are not paused. */
  resume(containerIds: readonly string[]): Promise<void>;
  isPaused(containerId: string): Promise<boolean>;
}

/** Information about the task for which an image is pulled. */
export interface PullOccasion {
  /** The version of the task's spec. A tag is pulled again for each version. */
  readonly revision?: string | undefined;
  /** Whether the task replaces another task in a rolling update. */
  readonly isUpdate?: boolean | undefined;
  /** Whether a user's command asks. The user may have removed the cause of earlier failures, so no back-off follows from them. */
  readonly isForCommand?: boolean | undefined;
}

export interface PullResult {
  /** A warning for users, set when the pull failed and the local image may be outdated. */
  readonly warning?: string;
}

/** Pulls an image from this node's loopback registry, and stores it in the engine under a different name. */
export interface EngineCopies {
  has(name: string): Promise<boolean>;
  /** Pulls `source`, a reference with a digest, and stores the image as `name`, a reference with a tag. */
  pullAs(
    name: string,
    from: { readonly source: string; readonly registryAuth: string },
    signal: AbortSignal,
  ): Promise<void>;
}

/** Tests what an engine needs to start containers. */
export interface RuntimeTests {
  /** Doesn't resolve while the runtime hangs. */
  isRuntimeUp(): Promise<boolean>;
  /** Tries to start a container of a local image without running any program. Resolves with the error if the host is at fault. */
  whyNothingStarts(imageId: string): Promise<string | undefined>;
}

export interface Engine {
  /** Absent when the engine is simulated. */
  readonly runtimeTests?: RuntimeTests;
  /** Absent when the engine has no images. */
  readonly copies?: EngineCopies;
  /** Absent when containers can't be paused. */
  readonly pauses?: EnginePauses | undefined;
  readonly execs: EngineExecs;
  readonly meter: EngineStats;
  /** Absent when the engine's host can't be read. */
  readonly memory?: MemorySource | undefined;
  /** When the node's lack of memory last cost each container a process, in ms since the epoch. Absent on engines without real containers. */
  readonly nodeKills?: { all(): ReadonlyMap<string, number> };
  readonly volumes: EngineVolumes;
  /** Absent when the engine has no disk. */
  readonly storage?: EngineStorage;
  /** Absent when the engine is simulated in this process. */
  readonly host?: EngineHost;
  describe(): Promise<EngineDescription>;
  /**
   * Pulls the image if necessary, using `registryAuth` (Docker's X-Registry-Auth value, base64url). If the pull fails, a local
   * copy of the image is used.
   */
  pull(
    image: string,
    registryAuth: string | undefined,
    signal: AbortSignal,
    occasion?: PullOccasion,
  ): Promise<PullResult>;
  /**
   * Returns the registry digests (`sha256:…`) of a container's image. For a multi-platform image, this is the digest of its
   * index. Absent on engines without images.
   */
  imageDigests?(imageId: string): Promise<readonly string[]>;
  /** Resolves with undefined when this process can't see the container's sockets, and never rejects. Absent on a simulated engine. */
  listening?(container: ContainerState): Promise<Listening | undefined>;
  /** Whether the container was stopped by an engine shutdown. Used when the agent missed the container's exit. Undefined when the engine can't tell. */
  endedWithEngine(containerId: string): Promise<boolean | undefined>;
  /** The paths that an image declares with `VOLUME`; undefined when the engine does not have the image. */
  imageVolumes(image: string): Promise<readonly string[] | undefined>;
  create(request: ContainerRequest): Promise<{ readonly id: string }>;
  /**
   * Gives an exited container the networks and addresses of `request`, which also undoes `volumes.preventStart`. Resolves with false, and changes
   * nothing, if the request has other mounts or name servers, or any MAC address, which only a new container can get.
   */
  reconnect(containerId: string, request: ContainerRequest): Promise<boolean>;
  /** The ids with which a container's program runs; undefined if the image lacks the user's name. Absent on engines without images. */
  userOf?(containerId: string): Promise<FileOwner | undefined>;
  start(containerId: string): Promise<void>;
  /** Sends the stop signal, and kills the container after `graceMs`. Resolves when the container has exited. */
  stop(containerId: string, graceMs: number): Promise<void>;
  /** Sends a signal such as SIGHUP to a container's first process. Throws 'already-exists' when the container is not running. */
  signal(containerId: string, signal: string): Promise<void>;
  /** Removes a running or stopped container and its anonymous volumes. Resolves once it is gone, even if another client removed it. */
  remove(containerId: string): Promise<void>;
  inspect(containerId: string): Promise<ContainerState>;
  /** Lists the running and stopped containers that have all of `labels`. */
  list(labels: Readonly<Record<string, string>>): Promise<readonly ContainerState[]>;
  logs(containerId: string, options: LogOptions, signal: AbortSignal): AsyncIterable<EngineLogLine>;
  /**
   * Creates a network unless one with this name and these labels exists, and resolves with its id. Several daemons may call this
   * at once. Throws 'already-exists' when a network without these labels has the name.
   */
  ensureNetwork(request: EngineNetworkRequest): Promise<string>;
  /**
   * Removes the network if it exists. Resolves with false while running or stopped containers still use it. Exited containers
   * with the label `endedLabel` don't count, because they are never started again.
   */
  removeNetwork(name: string, endedLabel?: string): Promise<boolean>;
  /**
   * Returns the addresses (without prefix length) that running containers have and stopped containers will get back. Absent when the engine has no
   * addresses.
   */
  addressesInUse?(): Promise<ReadonlySet<string>>;
  /** Returns the containers that have one of these addresses. Absent on engines without addresses. */
  containersAt?(addresses: ReadonlySet<string>): Promise<readonly AddressedContainer[]>;
  /** Returns all containers, also the stopped ones. Absent on engines without addresses, as is `disconnect`. */
  connectedContainers?(): Promise<readonly ConnectedContainer[]>;
  disconnect?(containerId: string, engineNetworkId: string): Promise<void>;
  listNetworks(
    labels: Readonly<Record<string, string>>,
  ): Promise<readonly { readonly name: string; readonly labels: Readonly<Record<string, string>> }[]>;
  /** Calls `listener` with every event until `signal` aborts. Reconnects when the connection breaks. */
  watch(listener: (event: EngineEvent) => void, signal: AbortSignal): void;
  /**
   * Opens a connection to the engine's HTTP API, for requests that are forwarded unchanged. The connection can be half-closed.
   * Throws 'not-supported' when the engine has no such API.
   */
  connect(): Promise<Duplex>;
  /** The engine's responses to GET /info and GET /version. */
  facts(): Promise<{ readonly info: Record<string, unknown>; readonly version: Record<string, unknown> }>;
}
