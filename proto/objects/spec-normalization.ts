/**
 * Compares the meaning of service specs: with defaults set and empty values removed. Clients write the same service
 * in many ways (`null`, an empty list, a default written or omitted), and deploying an unchanged file must change
 * nothing.
 */
import type { Mount, PortConfig, ServiceMode, ServiceSpec } from './objects.ts';

/** The names of maps whose keys are chosen by users. An empty value in these maps is significant. */
const userMaps = new Set(['Labels', 'Options', 'Sysctls', 'DriverOpts']);

/** Fields in which zero means "not set", as in Docker. */
const zeroIsUnset = new Set([
  'NanoCPUs',
  'MemoryBytes',
  'Pids',
  'ForceUpdate',
  'MaxReplicas',
  'MaxAttempts',
  'Window',
  'MaxFailureRatio',
  'PublishedPort',
  'Interval',
  'Timeout',
  'StartPeriod',
  'StartInterval',
  'Retries',
  'OomScoreAdj',
  'SizeBytes',
]);

/** Fields in which false and "not set" differ, as the daemon's default may be true. */
const falseIsAValue = new Set(['Init']);

const defaultUpdateConfig = { Parallelism: 1, FailureAction: 'pause', Monitor: 5e9, Order: 'stop-first' };
const defaultRestartPolicy = { Condition: 'any', Delay: 5e9 };

/**
 * Returns the spec in its stored form. Networks in Docker's deprecated field are moved to the task template, where all code reads them. If the template
 * already has networks, the deprecated field is ignored.
 */
export function storedSpec(spec: ServiceSpec): ServiceSpec {
  const { Networks, ...rest } = spec;
  if (Networks === undefined) return spec;
  const own = spec.TaskTemplate.Networks ?? [];
  if (Networks.length === 0 || (own.length > 0 && !sameValue(own, Networks))) return rest;
  return own.length > 0 ? spec : { ...spec, TaskTemplate: { ...spec.TaskTemplate, Networks } };
}

/**
 * A service that was created with the deprecated field shows its networks in both fields, because newer clients know only the template's. An older client
 * edits the deprecated field and sends the template's back unchanged, so that one must not win.
 */
export function withEditedNetworks(spec: ServiceSpec, current: ServiceSpec): ServiceSpec {
  const { Networks: inTemplate, ...TaskTemplate } = spec.TaskTemplate;
  const isSentBack = current.Networks && sameValue(withoutEmpty(inTemplate), withoutEmpty(current.Networks));
  return isSentBack && spec.Networks?.length ? { ...spec, TaskTemplate } : spec;
}

/** Whether two specs ask for the same service. */
export function sameServiceSpec(a: ServiceSpec, b: ServiceSpec): boolean {
  return sameValue(canonicalServiceSpec(a), canonicalServiceSpec(b));
}

/** Returns the spec with defaults set and empty values removed. The result is only for comparisons, and is never stored. */
export function canonicalServiceSpec(spec: ServiceSpec): unknown {
  const { Networks: _inTemplate, ...accepted } = storedSpec(spec);
  const task = accepted.TaskTemplate;
  const ports = canonicalPorts(accepted.EndpointSpec?.Ports);
  const { Isolation, Mounts, Hosts, CapabilityAdd, CapabilityDrop, ...container } = task.ContainerSpec;
  return withoutEmpty({
    ...accepted,
    Mode: canonicalMode(accepted.Mode),
    UpdateConfig: canonicalUpdateConfig(accepted.UpdateConfig),
    RollbackConfig: canonicalUpdateConfig(accepted.RollbackConfig),
    EndpointSpec: { Mode: accepted.EndpointSpec?.Mode ?? 'vip', Ports: ports },
    TaskTemplate: {
      ...task,
      ContainerSpec: {
        ...container,
        Isolation: Isolation === 'default' ? undefined : Isolation,
        // Sort these lists, because some clients keep the order of their flags or files and others sort.
        Mounts: sortedBy(Mounts?.map(canonicalMount), (mount) => mount.Target),
        Hosts: sortedBy(Hosts, (host) => host.split(' ').slice(1).join(' ')),
        CapabilityAdd: sortedBy(CapabilityAdd, String),
        CapabilityDrop: sortedBy(CapabilityDrop, String),
      },
      Runtime: task.Runtime || 'container',
      RestartPolicy: { ...defaultRestartPolicy, ...defined(task.RestartPolicy) },
    },
  });
}

function sortedBy<T>(list: readonly T[] | undefined, keyOf: (item: T) => string): T[] | undefined {
  return list?.toSorted((a, b) => (keyOf(a) < keyOf(b) ? -1 : keyOf(a) > keyOf(b) ? 1 : 0));
}

/** Sorts the ports. With more than 12 ports, the docker CLI sends ports with the same published number in an arbitrary order. */
function canonicalPorts(ports: readonly PortConfig[] = []): PortConfig[] {
  return ports
    .map((port) => ({
      ...port,
      Protocol: port.Protocol ?? 'tcp',
      PublishMode: port.PublishMode ?? 'ingress',
    }))
    .sort(
      (a, b) =>
        (a.PublishedPort ?? 0) - (b.PublishedPort ?? 0) ||
        a.TargetPort - b.TargetPort ||
        a.Protocol.localeCompare(b.Protocol) ||
        a.PublishMode.localeCompare(b.PublishMode),
    );
}

/** Consistency is for Docker Desktop: it changes nothing on Linux. */
function canonicalMount({ Consistency: _, ...mount }: Mount): Mount {
  return mount.Source ? { ...mount, Source: mount.Source.replace(/(?<=^\/|[^/])\/+$/, '') } : mount;
}

/** Returns the mode's name and numbers. The name is needed because a spec identifies its mode by a key whose value may be `{}`. */
function canonicalMode(mode: ServiceMode): unknown {
  if (mode.Global) return { Name: 'global' };
  if (mode.GlobalJob) return { Name: 'global-job' };
  if (mode.ReplicatedJob) {
    const { MaxConcurrent = 1, TotalCompletions = MaxConcurrent } = mode.ReplicatedJob;
    return { Name: 'replicated-job', MaxConcurrent, TotalCompletions };
  }
  return { Name: 'replicated', Replicas: mode.Replicated?.Replicas ?? 1 };
}

function canonicalUpdateConfig(config: ServiceSpec['UpdateConfig']): unknown {
  const { Delay, Monitor, ...rest } = defined(config) as Partial<NonNullable<ServiceSpec['UpdateConfig']>>;
  return {
    ...defaultUpdateConfig,
    ...rest,
    ...(Delay ? { Delay } : {}),
    Monitor: Monitor || defaultUpdateConfig.Monitor,
  };
}

function defined(value: object | undefined): Record<string, unknown> {
  return Object.fromEntries(
    Object.entries(value ?? {}).filter(([, field]) => field !== undefined && field !== null && field !== ''),
  );
}

/** Compares plain data regardless of the order of keys and of undefined fields. */
export function sameValue(a: unknown, b: unknown): boolean {
  if (Object.is(a, b)) return true;
  if (typeof a !== 'object' || typeof b !== 'object' || a === null || b === null) return false;
  if (Array.isArray(a) || Array.isArray(b)) {
    if (!Array.isArray(a) || !Array.isArray(b) || a.length !== b.length) return false;
    return a.every((item, index) => sameValue(item, b[index]));
  }
  const left = a as Record<string, unknown>;
  const right = b as Record<string, unknown>;
  const keys = new Set([...Object.keys(left), ...Object.keys(right)]);
  return [...keys].every((key) => sameValue(left[key], right[key]));
}

/** Removes empty values; returns undefined when nothing is left. */
function withoutEmpty(value: unknown, key = ''): unknown {
  if (value === null || value === undefined || value === '') return undefined;
  if (value === false) return falseIsAValue.has(key) ? value : undefined;
  if (value === 0) return zeroIsUnset.has(key) ? undefined : value;
  if (typeof value !== 'object') return value;
  if (Array.isArray(value)) {
    return value.length === 0
      ? undefined
      : value.map((item) => (typeof item === 'object' ? withoutEmpty(item) : item));
  }
  const isUserMap = userMaps.has(key);
  const entries = Object.entries(value)
    .map(([name, field]) => [name, isUserMap ? field : withoutEmpty(field, name)] as const)
    .filter(([, field]) => field !== undefined);
  return entries.length === 0 ? undefined : Object.fromEntries(entries);
}
