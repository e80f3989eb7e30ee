/**
 * Prints objects exactly as docker does for `inspect --format pretty`, because scripts parse that output. The separate `--pretty` format is for people
 * and shows more. In: an object of the API. Out: its text. Pure.
 */

import type { ListedNode } from '../../proto/api/docker.ts';
import { addressedPorts } from '../../proto/networks/port-addresses.ts';
import type {
  ContainerSpec,
  Secret,
  Service,
  ServiceMode,
  UpdateConfig,
} from '../../proto/objects/objects.ts';
import { binarySize } from '../../proto/syntax/quantity.ts';
import { goText, sortedEntries, typed } from './go-value.ts';
import { ago, durationText } from './value-text.ts';

type Lines = readonly string[];
type Texts = Readonly<Record<string, string>>;

const when = (has: unknown, lines: () => Lines): Lines => (has ? lines() : []);

/** Capitalizes the first letter and lowercases the rest. */
const sentence = (text: string): string => text.charAt(0).toUpperCase() + text.slice(1).toLowerCase();

const time = (text: string): string => sentence(String(typed('time', text)));

function mapLines(map: Texts | null | undefined, start: string, between: string): Lines {
  return sortedEntries(map ?? {}).map(([key, value]) => `${start}${key}${value ? `${between}${value}` : ''}`);
}

function labelLines(labels: Texts | null | undefined, start = ' - ', heading = 'Labels:'): Lines {
  const lines = mapLines(labels, start, '=');
  return when(lines.length > 0, () => [heading, ...lines]);
}

export function dockerSecret({ ID, CreatedAt, UpdatedAt, Spec }: Secret): string {
  return [
    `ID:              ${ID}`,
    `Name:              ${Spec.Name}`,
    ...labelLines(Spec.Labels),
    `Driver:            ${Spec.Driver?.Name ?? ''}`,
    `Created at:        ${time(CreatedAt)}`,
    `Updated at:        ${time(UpdatedAt)}`,
  ].join('\n');
}

export function dockerConfig({ ID, CreatedAt, UpdatedAt, Spec }: Secret): string {
  return [
    `ID:\t\t\t${ID}`,
    `Name:\t\t\t${Spec.Name}`,
    ...labelLines(Spec.Labels),
    `Created at:            \t${time(CreatedAt)}`,
    `Updated at:            \t${time(UpdatedAt)}`,
    'Data:',
    Buffer.from(Spec.Data ?? '', 'base64').toString('utf8'),
  ].join('\n');
}

export function managerAndPlatformLines({ ManagerStatus, Description: { Platform } }: ListedNode): Lines {
  return [
    ...when(ManagerStatus, () => [
      'Manager Status:',
      ` Address:\t\t${ManagerStatus!.Addr}`,
      ` Raft Status:\t\t${sentence(ManagerStatus!.Reachability)}`,
      ` Leader:\t\t${ManagerStatus!.Leader ? 'Yes' : 'No'}`,
    ]),
    'Platform:',
    ` Operating System:\t${Platform.OS}`,
    ` Architecture:\t\t${Platform.Architecture}`,
  ];
}

export function pluginLines({ Description: { Engine } }: ListedNode): Lines {
  const types = Map.groupBy(Engine.Plugins ?? [], ({ Type }) => Type);
  const names = [...types].map(([type, plugins]) => [type, plugins.map(({ Name }) => Name).join(', ')]);
  return when(types.size > 0, () => ['Plugins:', ...mapLines(Object.fromEntries(names), ' ', ':\t\t')]);
}

export function dockerNode(node: ListedNode): string {
  const { Description, Spec, Status } = node;
  const { Engine, Resources, TLSInfo } = Description;
  return [
    `ID:\t\t\t${node.ID}`,
    ...when(Spec.Name, () => [`Name:\t\t\t${Spec.Name}`]),
    ...labelLines(Spec.Labels),
    `Hostname:              \t${Description.Hostname}`,
    `Joined at:             \t${time(node.CreatedAt)}`,
    'Status:',
    ` State:\t\t\t${sentence(Status.State)}`,
    ...when(Status.Message, () => [` Message:              \t${sentence(Status.Message ?? '')}`]),
    ` Availability:         \t${sentence(Spec.Availability)}`,
    ...when(Status.Addr, () => [` Address:\t\t${Status.Addr}`]),
    ...managerAndPlatformLines(node),
    'Resources:',
    ` CPUs:\t\t\t${Math.trunc((Resources.NanoCPUs ?? 0) / 1e9)}`,
    ` Memory:\t\t${Resources.MemoryBytes ? binarySize(Resources.MemoryBytes) : ''}`,
    ...pluginLines(node),
    `Engine Version:\t\t${Engine.EngineVersion}`,
    ...labelLines(Engine.Labels, ' - ', 'Engine Labels:'),
    ...when(TLSInfo?.TrustRoot, () => [
      'TLS Info:',
      ' TrustRoot:',
      TLSInfo.TrustRoot,
      ` Issuer Subject:\t${TLSInfo.CertIssuerSubject}`,
      ` Issuer Public Key:\t${TLSInfo.CertIssuerPublicKey}`,
    ]),
  ].join('\n');
}

function modeLines({ Global, Replicated }: ServiceMode): Lines {
  if (Global) return ['Service Mode:\tGlobal'];
  return Replicated ? ['Service Mode:\tReplicated', ` Replicas:\t${Replicated.Replicas}`] : ['Service Mode:'];
}

function rolloutLines(what: 'Update' | 'Rollback', config: UpdateConfig | undefined): Lines {
  return when(config, () => [
    `${what}Config:`,
    ` Parallelism:\t${config!.Parallelism}`,
    ...when(config!.Delay, () => [` Delay:\t\t${durationText(config!.Delay!)}`]),
    ` On failure:\t${config!.FailureAction ?? ''}`,
    ...when(config!.Monitor, () => [` Monitoring Period: ${durationText(config!.Monitor!)}`]),
    ` Max failure ratio: ${config!.MaxFailureRatio ?? 0}`,
    `${` ${what} order:`.padEnd(20)}${config!.Order ?? ''}`,
  ]);
}

/** Lists a container's configs and secrets. `defaultTarget` gives the target of a reference that has no file. */
export function fileLines(
  { Configs = [], Secrets = [] }: ContainerSpec,
  defaultTarget: (source: string) => string,
): Lines {
  const lines = (source: string, target = defaultTarget(source)) => [
    ` Target:\t${target}`,
    `  Source:\t${source}`,
  ];
  return [
    ...when(Configs.length > 0, () => ['Configs:']),
    ...Configs.flatMap(({ ConfigName, File }) => lines(ConfigName, File?.Name)),
    ...when(Secrets.length > 0, () => ['Secrets:']),
    ...Secrets.flatMap(({ SecretName, File }) => lines(SecretName, File?.Name)),
  ];
}

function containerLines({ Spec: { TaskTemplate } }: Service): Lines {
  const spec = TaskTemplate.ContainerSpec;
  const words = (list: Lines): string => list.map((word) => `${word} `).join('');
  const { CapabilityAdd = [], CapabilityDrop = [], Mounts = [] } = spec;
  const ulimits = (spec.Ulimits ?? []).map(({ Name, Soft, Hard }) => [Name, `${Soft}:${Hard}`]);
  return [
    'ContainerSpec:',
    ` Image:\t\t${spec.Image}`,
    ...when(spec.Args?.length, () => [` Args:\t\t${words(spec.Args!)}`]),
    ...when(spec.Env?.length, () => [` Env:\t\t${words(spec.Env!)}`]),
    ...when(spec.Dir, () => [` Dir:\t\t${spec.Dir}`]),
    ...when(spec.Init !== undefined, () => [` Init:\t\t${spec.Init}`]),
    ...when(spec.User, () => [` User: ${spec.User}`]),
    ...when(CapabilityAdd.length + CapabilityDrop.length > 0, () => ['Capabilities:']),
    ...when(CapabilityAdd.length > 0, () => [` Add: ${CapabilityAdd.join(', ')}`]),
    ...when(CapabilityDrop.length > 0, () => [` Drop: ${CapabilityDrop.join(', ')}`]),
    ...when(Object.keys(spec.Sysctls ?? {}).length > 0, () => [
      'SysCtls:',
      ...mapLines(spec.Sysctls, ' ', ': '),
    ]),
    ...when(ulimits.length > 0, () => ['Ulimits:', ...mapLines(Object.fromEntries(ulimits), ' ', ': ')]),
    ...when(Mounts.length > 0, () => ['Mounts:']),
    ...Mounts.flatMap(({ Target, Source = '', ReadOnly = false, Type }) => [
      ` Target:\t${Target}`,
      `  Source:\t${Source}`,
      `  ReadOnly:\t${ReadOnly}`,
      `  Type:\t\t${Type}`,
    ]),
    ...fileLines(spec, () => ''),
  ];
}

function resourceLines({ Spec: { TaskTemplate } }: Service): Lines {
  const { Limits = {}, Reservations = {} } = TaskTemplate.Resources ?? {};
  const amounts = (heading: string, { NanoCPUs = 0, MemoryBytes = 0 }: typeof Reservations): Lines => [
    heading,
    ...when(NanoCPUs, () => [`  CPU:\t\t${NanoCPUs / 1e9}`]),
    ...when(MemoryBytes, () => [`  Memory:\t${binarySize(MemoryBytes)}`]),
  ];
  return [
    ...when(TaskTemplate.Resources, () => ['Resources:']),
    ...when(Reservations.NanoCPUs || Reservations.MemoryBytes, () => amounts(' Reservations:', Reservations)),
    ...when(Limits.NanoCPUs || Limits.MemoryBytes || Limits.Pids, () => amounts(' Limits:', Limits)),
    ...when(Limits.Pids, () => [`  PIDs:\t\t${Limits.Pids}`]),
  ];
}

function endpointLines({ Endpoint, Spec }: Service): Lines {
  const ports = addressedPorts({ Endpoint, Spec }).flatMap((port) => [
    ` PublishedPort = ${port.PublishedPort ?? 0}`,
    ...when(port.HostIP, () => [`  HostIP = ${port.HostIP}`]),
    `  Protocol = ${port.Protocol ?? ''}`,
    `  TargetPort = ${port.TargetPort}`,
    `  PublishMode = ${port.PublishMode ?? ''}`,
  ]);
  return [
    `Endpoint Mode:\t${Spec.EndpointSpec?.Mode ?? ''}`,
    // docker prints the same trailing space.
    ...when(ports.length > 0, () => ['Ports:', ...ports.slice(0, -1), `${ports.at(-1)} `]),
  ];
}

function healthLines({ Spec }: Service): Lines {
  const health = Spec.TaskTemplate.ContainerSpec.Healthcheck;
  const tests = (health?.Test ?? []).map((word) => `\t Test = ${word}`);
  return when(health, () => [
    ' Healthcheck:',
    `  Interval = ${durationText(health!.Interval ?? 0)}`,
    `  Retries = ${health!.Retries ?? 0}`,
    `  StartPeriod =\t${durationText(health!.StartPeriod ?? 0)}`,
    `  Timeout =\t${durationText(health!.Timeout ?? 0)}`,
    ...when(tests.length > 0, () => ['  Tests:', ...tests.slice(0, -1), `${tests.at(-1)} `]),
  ]);
}

/** `networks` maps network ids to names. */
export function dockerService(
  service: Service,
  nowMs: number,
  networks: ReadonlyMap<string, string>,
): string {
  const { Spec, UpdateStatus } = service;
  const { LogDriver, Networks = [], Placement } = Spec.TaskTemplate;
  const { Constraints = [], Preferences = [], MaxReplicas = 0 } = Placement ?? {};
  const isCompleted = UpdateStatus?.State === 'completed' && UpdateStatus.CompletedAt;
  return [
    '',
    `ID:\t\t${service.ID}`,
    `Name:\t\t${Spec.Name}`,
    ...labelLines(Spec.Labels, ' '),
    ...modeLines(Spec.Mode),
    ...when(UpdateStatus?.State, () => [
      'UpdateStatus:',
      ` State:\t\t${UpdateStatus!.State}`,
      ...when(UpdateStatus!.StartedAt, () => [` Started:\t${ago(UpdateStatus!.StartedAt!, nowMs)}`]),
      ...when(isCompleted, () => [` Completed:\t${ago(UpdateStatus!.CompletedAt!, nowMs)}`]),
      ` Message:\t${UpdateStatus!.Message}`,
    ]),
    'Placement:',
    ...when(Constraints.length > 0, () => [` Constraints:\t${goText(Constraints)}`]),
    ...when(Preferences.length > 0, () => [
      ` Preferences:   ${goText(Preferences.map((one) => `spread=${one.Spread.SpreadDescriptor}`))}`,
    ]),
    ...when(MaxReplicas, () => [` Max Replicas Per Node:   ${MaxReplicas}`]),
    ...rolloutLines('Update', Spec.UpdateConfig),
    ...rolloutLines('Rollback', Spec.RollbackConfig),
    ...containerLines(service),
    ...when(LogDriver, () => [
      'Log Driver:',
      ...when(LogDriver!.Name, () => [` Name:\t\t${LogDriver!.Name}`]),
      ...when(Object.keys(LogDriver!.Options ?? {}).length > 0, () => [
        ' LogOpts:',
        ...mapLines(LogDriver!.Options, '  ', ':       '),
      ]),
      '',
    ]),
    ...resourceLines(service),
    ...when(Networks.length > 0, () => [
      `Networks: ${Networks.map(({ Target }) => networks.get(Target) ?? Target).join(' ')} `,
    ]),
    ...endpointLines(service),
    ...healthLines(service),
    '',
  ].join('\n');
}
