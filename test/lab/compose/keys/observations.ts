/** Observes a container: what the engine got, and what a program in it sees. Names and addresses that a product chooses are left out. */
import type { LabHost } from '../../lab.ts';
import { send } from '../random/engines.ts';

// biome-ignore lint/suspicious/noExplicitAny: the engine's answers are compared as a whole, so their fields need no types
type Answer = any;
export type Observations = Record<string, unknown>;

export async function ask(socket: string, path: string): Promise<Answer> {
  return JSON.parse(String((await send(socket, 'GET', path)).body));
}

/** These fields are compared by their effect instead: in `command` and `mounts`, in what the program sees, and by the examples' probes. */
const comparedByEffect = new Set([
  ...['Entrypoint', 'Cmd', 'Hostname', 'Image', 'Volumes', 'AttachStdout', 'AttachStderr', 'RestartPolicy'],
  ...['Binds', 'Mounts', 'Tmpfs', 'NanoCpus', 'CpuPeriod', 'CpuQuota'],
  ...['NetworkMode', 'PortBindings', 'Links', 'Dns', 'DnsOptions', 'MacAddress'],
]);

/** Sorts lists whose order means nothing, and drops values that mean the same as no value. */
function normalized(value: unknown): unknown {
  if (typeof value !== 'object' || value === null) return value || undefined;
  if (Array.isArray(value)) {
    const items = value.map(normalized).filter((item) => item !== undefined);
    return items.length > 0
      ? items.sort((a, b) => (JSON.stringify(a) < JSON.stringify(b) ? -1 : 1))
      : undefined;
  }
  const entries = Object.entries(value).map(([name, field]) => [name, normalized(field)]);
  const kept = entries.filter(([, field]) => field !== undefined);
  return kept.length > 0 ? Object.fromEntries(kept) : undefined;
}

export function ownLabels(labels: Record<string, string> | null): string[] {
  return Object.entries(labels ?? {})
    .filter(([name]) => !/^(com\.docker\.|shoal\.)/.test(name))
    .map(([name, value]) => `${name}=${value}`)
    .sort();
}

export async function engineObservations(host: LabHost, id: string): Promise<Observations> {
  const { Path, Args, Config, HostConfig, Mounts } = await ask(host.dockerSocket, `/containers/${id}/json`);
  const capabilities = (names: string[] | null) => names?.map((name) => name.replace(/^CAP_/, ''));
  const fields = {
    ...Config,
    ...HostConfig,
    command: JSON.stringify([Path, ...Args]),
    // Linux has no other isolation.
    Isolation: HostConfig.Isolation.replace('default', ''),
    StopTimeout: Config.StopTimeout ?? 10,
    Labels: ownLabels(Config.Labels),
    ExposedPorts: Object.keys(Config.ExposedPorts ?? {}),
    CapAdd: capabilities(HostConfig.CapAdd),
    CapDrop: capabilities(HostConfig.CapDrop),
    SecurityOpt: HostConfig.SecurityOpt?.map((option: string) =>
      option.replace(':true', '').replace(':', '='),
    ),
    mounts: await Promise.all(Mounts.map((mount: Answer) => mountOf(host, mount))),
  };
  const compared = Object.entries(fields).filter(([name]) => !comparedByEffect.has(name));
  return normalized(Object.fromEntries(compared)) as Observations;
}

/** Returns undefined for the mounts that carry secrets, configs and network files, and for a tmpfs, which the program's own list shows. */
async function mountOf(host: LabHost, { Type, Name, Source, Destination, RW, Mode, Propagation }: Answer) {
  if (Type === 'bind' && Source.startsWith('/run/keys'))
    return { Destination, Source, RW, Propagation, label: /z/i.exec(Mode)?.[0] };
  if (Type !== 'volume') return undefined;
  const { Driver, Options, Labels } = await ask(host.dockerSocket, `/volumes/${Name}`);
  const isAnonymous = /^[\da-f]{64}$|\.1$/.test(Name);
  return { Destination, RW, Driver, Options, Labels: ownLabels(Labels), Name: isAnonymous ? '' : Name };
}

const cgroupFiles =
  '/(cpu\\.(max|weight|shares|cfs_(period|quota)_us)|cpuset\\.cpus|pids\\.max|io\\.(max|weight)|blkio\\.throttle\\..*_device|devices\\.list|memory\\.(max|low|swap\\.max|swappiness|oom_control|(memsw\\.|soft_)?limit_in_bytes))$';

/** Shell commands that run in every container. */
const programViews = {
  user: 'id; pwd',
  environment: 'env | grep -v ^HOSTNAME= | sort',
  rights: 'grep -e ^Cap -e NoNewPrivs -e Seccomp: /proc/self/status; cat /proc/self/oom_score_adj',
  // A race in runc sometimes raises the soft limit of open files.
  ulimits: "grep -v 'open files' /proc/self/limits",
  cgroup: `ls -d /sys/fs/cgroup/* /sys/fs/cgroup/*/* | grep -E '${cgroupFiles}' | xargs grep . | sort`,
  cgroupNamespace: "grep -c ':/$' /proc/self/cgroup",
  root: 'awk \'$2 == "/" { print substr($4, 1, 2) }\' /proc/mounts',
  tmpfs:
    'awk \'$1 == "tmpfs" && $2 !~ /^\\/(proc|sys|run|etc)|^\\/(from-file|script)/ || $1 == "shm"\' /proc/mounts | sort',
  search: 'grep ^search /etc/resolv.conf',
  resolver: "grep ^options /etc/resolv.conf | tr ' ' '\\n' | grep -v -e options -e ndots:0 | sort",
};

export async function programObservations(host: LabHost, id: string): Promise<Observations> {
  const script = Object.values(programViews).join('; echo ---; ');
  const { stdout } = await host.engine('exec', id, 'sh', '-c', `${script}; true`);
  const outputs = stdout.split('---\n');
  return Object.fromEntries(Object.keys(programViews).map((name, at) => [name, outputs[at]]));
}

/** Returns the places from which a port of `host` is reachable. */
export async function placesThatReach(
  connect: (from: string, address: string) => Promise<unknown>,
  host: LabHost,
): Promise<string> {
  const tries = { loopback: connect(host.name, '127.0.0.1'), lan: connect('sw', host.address) };
  const results = await Promise.allSettled(Object.values(tries));
  return Object.keys(tries)
    .filter((_, at) => results[at]!.status === 'fulfilled')
    .join(' ');
}
