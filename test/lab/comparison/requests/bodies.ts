/** The bodies that clients send. No body needs a feature that the README lists as missing. */
import { type Choices, type Fields, listOf } from './choices.ts';
import type { Kind } from './side.ts';

export const names = ['one', 'one-more', 'two'];
/** Returns the id of the object with this name, as the cluster has returned it. */
export type IdOf = (kind: Kind, name: string) => string;

const second = 1_000_000_000;
const largestInteger = 2n ** 63n - 1n;
const flag = [true, false];
export const labels = [{}, { tier: 'web' }, { tier: 'db', empty: '' }, { Name: 'x', unset: null }];
const duration = [0, second, 90 * second, 5 * second];

const mounts = listOf(
  (choices, at) => ({
    Target: `/mnt/${at}`,
    ...choices.among<object>([
      { Source: '/tmp' },
      { Type: 'bind', Source: '/tmp', BindOptions: { Propagation: 'rslave', NonRecursive: true } },
      { Type: 'bind', Source: '/tmp', BindOptions: {}, Consistency: 'default' },
      { Type: 'volume' },
      { Type: 'volume', Source: 'data', VolumeOptions: { NoCopy: true, Labels: { a: 'b' } } },
      { Type: 'volume', Source: 'data', VolumeOptions: { DriverConfig: { Name: 'local', Options: {} } } },
      { Type: 'tmpfs', TmpfsOptions: { SizeBytes: 1 << 20, Mode: 0o1777, Options: [['noexec']] } },
    ]),
  }),
  { ReadOnly: flag },
);

function references(kind: 'secret' | 'config', idOf: IdOf) {
  const prefix = kind === 'secret' ? 'Secret' : 'Config';
  return listOf((choices, at) => ({
    [`${prefix}ID`]: idOf(kind, names[at]!),
    [`${prefix}Name`]: names[at],
    File: {
      Name: `/${kind}${at}`,
      ...choices.someFields({ UID: ['0', '33'], GID: ['0'], Mode: [0o400] }, 2),
    },
  }));
}

function containerFields(idOf: IdOf): Fields {
  return {
    Labels: labels,
    Command: [[], ['sh', '-c']],
    Args: [['sleep 1d'], ['']],
    Hostname: ['', 'box', '{{.Task.Slot}}'],
    Env: [[], ['A=1', 'B'], ['A=1', 'A=2'], ['A=1', null]],
    Dir: ['', '/srv'],
    User: ['nobody', '1000:1000'],
    Groups: [['10']],
    Privileges: {
      CredentialSpec: [null],
      SELinuxContext: { Disable: flag, Level: ['s0'] },
      Seccomp: { Mode: ['default', 'unconfined'] },
      AppArmor: { Mode: ['default', 'disabled'] },
      NoNewPrivileges: flag,
    },
    TTY: flag,
    OpenStdin: flag,
    ReadOnly: flag,
    Init: flag,
    Mounts: mounts,
    StopSignal: ['SIGINT', '9'],
    StopGracePeriod: duration,
    Healthcheck: {
      Test: [['NONE'], ['CMD-SHELL', 'true'], []],
      Interval: duration,
      Timeout: duration,
      StartPeriod: duration,
      StartInterval: duration,
      Retries: [0, 3],
    },
    Hosts: [['10.0.0.1 db db.local']],
    DNSConfig: { Nameservers: [[], ['192.0.2.53']], Search: [['example.org']], Options: [['ndots:2']] },
    Secrets: references('secret', idOf),
    Configs: references('config', idOf),
    Isolation: ['', 'default'],
    Sysctls: [{}, { 'net.core.somaxconn': '1024' }],
    CapabilityAdd: [['CAP_NET_RAW'], ['net_raw']],
    CapabilityDrop: [['ALL']],
    Ulimits: listOf((_, at) => ({ Name: ['nofile', 'memlock'][at] }), {
      Soft: [-1, 0, 1024],
      Hard: [-1, 4096, largestInteger],
    }),
    OomScoreAdj: [0, -500],
  };
}

function updateFields(): Fields {
  return {
    Parallelism: [0, 1, 2],
    Delay: duration,
    FailureAction: ['', 'pause', 'continue', 'rollback'],
    Monitor: duration,
    MaxFailureRatio: [0, 0.5, 0.15],
    Order: ['', 'stop-first', 'start-first'],
  };
}

export function serviceFields(idOf: IdOf): Fields {
  const resources = { NanoCPUs: [0, second / 2], MemoryBytes: [0, 1 << 26, largestInteger] };
  const networks = listOf(
    (choices, at) => ({ Target: choices.among([names[at]!, idOf('network', names[at]!)]) }),
    { Aliases: [[], ['alias']], DriverOpts: [{}] },
  );
  return {
    Labels: labels,
    TaskTemplate: (choices) => ({
      ContainerSpec: choices.at('container').someFields(containerFields(idOf), 6),
      ...choices.someFields({
        Resources: {
          Limits: { ...resources, Pids: [0, -1, 100] },
          Reservations: {
            ...resources,
            GenericResources: [[], [{ DiscreteResourceSpec: { Kind: 'ssd', Value: 1 } }]],
          },
        },
        RestartPolicy: {
          Condition: ['', 'none', 'on-failure', 'any'],
          Delay: duration,
          MaxAttempts: [0, 3],
          Window: duration,
        },
        Placement: {
          Constraints: [[], ['node.role == manager'], ['node.labels.a!=b']],
          Preferences: [[], [{ Spread: { SpreadDescriptor: 'node.labels.zone' } }], [{}]],
          MaxReplicas: [0, 2],
          Platforms: [[], [{}], [{ Architecture: 'amd64', OS: 'linux' }]],
        },
        Networks: networks,
        LogDriver: { Name: ['', 'json-file'], Options: [{ 'max-size': '1m' }] },
        ForceUpdate: [0, 1, 17_672_345_678_901_233n],
        Runtime: ['', 'container'],
      }),
    }),
    UpdateConfig: updateFields(),
    RollbackConfig: updateFields(),
    Networks: (choices) => (choices.at('is used').oneIn(2) ? networks(choices) : null),
    EndpointSpec: {
      Mode: ['', 'vip', 'vip', 'dnsrr'],
      Ports: listOf((_, at) => ({ TargetPort: 80 + at }), {
        Name: ['web'],
        Protocol: ['', 'tcp', 'udp'],
        PublishedPort: [0, 8080, 8081, 8082],
        PublishMode: ['', 'ingress', 'host'],
      }),
    },
  };
}

const modes = [
  ...[undefined, {}, { Replicated: {} }, { Replicated: { Replicas: 0 } }, { Replicated: { Replicas: 2 } }],
  ...[{ Global: {} }, { GlobalJob: {} }, { ReplicatedJob: {} }, { ReplicatedJob: { MaxConcurrent: 2 } }],
];

const networkFields = (at: number): Fields => ({
  Labels: labels,
  CheckDuplicate: flag,
  Scope: ['', 'swarm'],
  Attachable: flag,
  Internal: flag,
  Ingress: [false],
  ConfigOnly: [false],
  ConfigFrom: [{ Network: '' }],
  EnableIPv6: [false],
  Options: [{}, { 'com.docker.network.driver.mtu': '1400' }],
  IPAM: {
    Driver: ['', 'default'],
    Options: [{}],
    Config: [
      [],
      [{ Subnet: `10.20.${at}.0/24` }],
      [{ Subnet: `10.20.${at}.0/24`, Gateway: `10.20.${at}.9` }],
    ],
  },
});

export function creationOf(kind: Exclude<Kind, 'node'>, Name: string, choices: Choices, idOf: IdOf): object {
  if (kind === 'network')
    return { Name, Driver: 'overlay', ...choices.someFields(networkFields(names.indexOf(Name))) };
  if (kind !== 'service')
    return {
      Name,
      Data: btoa('text'),
      ...choices.someFields({ Labels: labels, Templating: [{ Name: 'golang' }] }),
    };
  const base = {
    Name,
    TaskTemplate: { ContainerSpec: { Image: 'busybox:lab' } },
    Mode: choices.among(modes),
  };
  return merged(base, withOneNetworkField(choices.someFields(serviceFields(idOf), 2))) as object;
}

/** A client sets only one of a service's two fields for networks. */
export function withOneNetworkField(fields: Record<string, unknown>): object {
  const { Networks: _deprecated, ...others } = fields;
  return isObject(fields.TaskTemplate) && fields.TaskTemplate.Networks ? others : fields;
}

export function isObject(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

/** Edits a spec as a client does. */
export function merged(spec: unknown, edit: unknown): unknown {
  if (!isObject(spec) || !isObject(edit)) return edit;
  const edited = Object.entries(edit).map(([name, value]) => [name, merged(spec[name], value)]);
  return { ...spec, ...Object.fromEntries(edited) };
}
