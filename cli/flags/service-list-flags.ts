/**
 * Defines the repeatable flags of `service create` and `service update`. Each definition says how values are added to a spec
 * (`--NAME`, `--NAME-add`) and removed from it (`--NAME-rm`).
 */

import { posix } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { ContainerSpec, GenericResource, Mount, ServiceSpec } from '../../proto/objects/objects.ts';
import type { ApiClient } from '../client/api-client.ts';
import { UsageError } from '../usage-error.ts';
import {
  normalAddress,
  parseHostLine,
  parseNameserver,
  parseSearchDomain,
  withoutHost,
} from './address-parsers.ts';
import { envEntry } from './environment.ts';
import { parseMount } from './mount-parser.ts';
import { withoutPublished, withPublished } from './publish-flag.ts';
import { withContainer, withPlacement, withReservations } from './service-flags.ts';
import { parseGenericResource, parseLabels, parseNamed, parseUlimit } from './value-parsers.ts';

type Change = (
  spec: ServiceSpec,
  values: readonly string[],
  client: () => ApiClient,
  /** The service before the update. */
  before?: ServiceSpec,
) => ServiceSpec | Promise<ServiceSpec>;

/** A flag that may be given several times. */
export interface ListFlag {
  /** The flag's name in `service create`, without dashes. */
  readonly name: string;
  /** The short form of the create flag, such as `-e`. */
  readonly short?: string;
  readonly argument: string;
  readonly description: string;
  /** The argument that `--NAME-rm` accepts. */
  readonly removes: string;
  readonly add: Change;
  readonly remove: Change;
}

function without(map: Record<string, string> | undefined, keys: readonly string[]): Record<string, string> {
  return Object.fromEntries(Object.entries(map ?? {}).filter(([key]) => !keys.includes(key)));
}

export function withoutKeys<T>(
  list: readonly T[] | undefined,
  keys: readonly string[],
  keyOf: (item: T) => string,
): T[] {
  return (list ?? []).filter((item) => !keys.includes(keyOf(item)));
}

/** Adds entries to a list, replacing any entry with the same key. */
export function merged<T>(
  list: readonly T[] | undefined,
  added: readonly T[],
  keyOf: (item: T) => string,
): T[] {
  const last = new Map(added.map((item) => [keyOf(item), item]));
  return [...withoutKeys(list, [...last.keys()], keyOf), ...last.values()];
}

/** Like `merged`, for entries that each occupy one target. Throws UsageError when two different entries are given for the same target. */
export function mergedAt<T>(
  list: readonly T[] | undefined,
  added: readonly T[],
  keyOf: (item: T) => string,
  what: string,
): T[] {
  for (const [index, item] of added.entries()) {
    const other = added.slice(0, index).find((one) => keyOf(one) === keyOf(item));
    if (other !== undefined && !isDeepStrictEqual(item, other))
      throw new UsageError(`${what}: two different values for ${keyOf(item)}; leave one out`);
  }
  return merged(list, added, keyOf);
}

export const containerOf = (spec: ServiceSpec): ContainerSpec => spec.TaskTemplate.ContainerSpec;

/** Changes a list of strings in a spec. Entries with the same `meaning` count as equal. `read` turns a flag's value into an entry. */
function textList(
  get: (spec: ServiceSpec) => readonly string[] | undefined,
  set: (spec: ServiceSpec, list: string[]) => ServiceSpec,
  meaning = (value: string) => value,
  read = (value: string) => value,
): Pick<ListFlag, 'add' | 'remove'> {
  return {
    add: (spec, values) => set(spec, merged(get(spec), values.map(read), meaning)),
    remove: (spec, values) => set(spec, withoutKeys(get(spec), values.map(meaning), meaning)),
  };
}

/** Returns the NAME part of `NAME=value`. */
export const envKey = (entry: string): string => entry.split('=')[0]!;

const labelFlags: ListFlag[] = [
  {
    name: 'env',
    short: '-e',
    argument: '<key=value>',
    description: 'environment variables',
    removes: 'key',
    add: (spec, values) => {
      const entries = values.map((value) => envEntry(value, process.env));
      return withContainer(spec, { Env: merged(containerOf(spec).Env, entries, envKey) });
    },
    remove: (spec, keys) => withContainer(spec, { Env: withoutKeys(containerOf(spec).Env, keys, envKey) }),
  },
  {
    name: 'label',
    short: '-l',
    argument: '<key=value>',
    description: 'service labels',
    removes: 'key',
    add: (spec, values) => ({ ...spec, Labels: { ...spec.Labels, ...parseNamed(values, '--label') } }),
    remove: (spec, keys) => ({ ...spec, Labels: without(spec.Labels, keys) }),
  },
  {
    name: 'container-label',
    argument: '<key=value>',
    description: 'container labels',
    removes: 'key',
    add: (spec, values) =>
      withContainer(spec, {
        Labels: { ...containerOf(spec).Labels, ...parseNamed(values, '--container-label') },
      }),
    remove: (spec, keys) => withContainer(spec, { Labels: without(containerOf(spec).Labels, keys) }),
  },
  {
    name: 'sysctl',
    argument: '<key=value>',
    description: 'sysctl options',
    removes: 'key',
    add: (spec, values) =>
      withContainer(spec, { Sysctls: { ...containerOf(spec).Sysctls, ...parseLabels(values) } }),
    remove: (spec, keys) =>
      withContainer(spec, { Sysctls: without(containerOf(spec).Sysctls, keys.map(envKey)) }),
  },
];

function parsePreference(text: string): { Spread: { SpreadDescriptor: string } } {
  const match = /^spread=(.+)$/.exec(text);
  if (!match) throw new UsageError(`--placement-pref "${text}": write spread=node.labels.KEY`);
  return { Spread: { SpreadDescriptor: match[1]! } };
}

const kindOf = (resource: GenericResource): string =>
  resource.NamedResourceSpec
    ? `${resource.NamedResourceSpec.Kind}=${resource.NamedResourceSpec.Value}`
    : (resource.DiscreteResourceSpec?.Kind ?? '');

/** Normalizes a constraint, in which spaces around the operator are insignificant. */
const constraintMeaning = (text: string): string => text.trim().replace(/\s*([!=]=)\s*/, '$1');

const placementFlags: ListFlag[] = [
  {
    name: 'constraint',
    argument: '<constraint>',
    description: 'placement constraints, e.g. node.labels.disk==ssd',
    removes: 'constraint',
    ...textList(
      (spec) => spec.TaskTemplate.Placement?.Constraints,
      (spec, Constraints) => withPlacement(spec, { Constraints }),
      constraintMeaning,
    ),
  },
  {
    name: 'placement-pref',
    argument: '<preference>',
    description: 'placement preferences, e.g. spread=node.labels.zone',
    removes: 'preference',
    add: (spec, values) =>
      withPlacement(spec, {
        Preferences: [...(spec.TaskTemplate.Placement?.Preferences ?? []), ...values.map(parsePreference)],
      }),
    remove: (spec, values) => {
      const gone = values.map((value) =>
        value === 'spread=' ? '' : parsePreference(value).Spread.SpreadDescriptor,
      );
      const before = spec.TaskTemplate.Placement?.Preferences;
      return withPlacement(spec, {
        Preferences: withoutKeys(before, gone, (one) => one.Spread.SpreadDescriptor),
      });
    },
  },
  {
    name: 'generic-resource',
    argument: '<resource>',
    description: 'user-defined resources to reserve, e.g. gpu=2',
    removes: 'resource',
    add: (spec, values) =>
      withReservations(spec, {
        GenericResources: merged(resourcesOf(spec), values.map(reservedResource), kindOf),
      }),
    remove: (spec, kinds) =>
      withReservations(spec, {
        GenericResources: withoutKeys(resourcesOf(spec), kinds, (one) => envKey(kindOf(one))),
      }),
  },
];

function resourcesOf(spec: ServiceSpec): GenericResource[] {
  return spec.TaskTemplate.Resources?.Reservations?.GenericResources ?? [];
}

/** Normalizes a path, so that `/data/` and `/data` compare equal. */
const placeOf = (path: string): string => posix.normalize(`${path}/`);
const targetOf = ({ Target }: Mount): string => placeOf(Target);

const attachmentFlags: ListFlag[] = [
  {
    name: 'publish',
    short: '-p',
    argument: '<port>',
    description: 'published ports, e.g. 8080:80, 127.0.0.1:8080:80 or mode=host,target=80,published=8080',
    removes: 'target port',
    add: (spec, values, _client, before) => withPublished(spec, values, before),
    remove: withoutPublished,
  },
  {
    name: 'mount',
    argument: '<mount>',
    description: 'filesystem mounts, e.g. type=volume,source=data,target=/data',
    removes: 'target path',
    add: (spec, values) =>
      withContainer(spec, {
        Mounts: mergedAt(containerOf(spec).Mounts, values.map(parseMount), targetOf, '--mount'),
      }),
    remove: (spec, targets) =>
      withContainer(spec, { Mounts: withoutKeys(containerOf(spec).Mounts, targets.map(placeOf), targetOf) }),
  },
];

function dnsFlag(
  name: string,
  argument: string,
  description: string,
  key: 'Nameservers' | 'Options' | 'Search',
  read?: (value: string) => string,
  meaning?: (value: string) => string,
): ListFlag {
  const set = (spec: ServiceSpec, list: string[]) =>
    withContainer(spec, { DNSConfig: { ...containerOf(spec).DNSConfig, [key]: list } });
  const changes = textList((spec) => containerOf(spec).DNSConfig?.[key], set, meaning, read);
  return { name, argument: `<${argument}>`, description, removes: argument, ...changes };
}

const containerListFlags: ListFlag[] = [
  {
    name: 'host',
    argument: '<name:address>',
    description: 'custom host-to-IP mappings (host:ip)',
    removes: 'name[:address]',
    // The first line for a name wins in /etc/hosts, so existing lines keep their positions.
    add: (spec, values) =>
      withContainer(spec, {
        Hosts: [...new Set([...(containerOf(spec).Hosts ?? []), ...values.map(parseHostLine)])],
      }),
    remove: (spec, values) =>
      withContainer(spec, { Hosts: values.reduce(withoutHost, containerOf(spec).Hosts ?? []) }),
  },
  dnsFlag(
    'dns',
    'address',
    'custom DNS servers',
    'Nameservers',
    parseNameserver,
    (value) => normalAddress(value.trim()) ?? value,
  ),
  dnsFlag('dns-option', 'option', 'DNS options', 'Options'),
  dnsFlag('dns-search', 'domain', 'custom DNS search domains', 'Search', parseSearchDomain, (value) =>
    value.trim().replace(/(?<=.)\.$/, ''),
  ),
  {
    name: 'group',
    argument: '<group>',
    description: 'supplementary user groups',
    removes: 'group',
    ...textList(
      (spec) => containerOf(spec).Groups,
      (spec, Groups) => withContainer(spec, { Groups }),
    ),
  },
  {
    name: 'ulimit',
    argument: '<name=soft:hard>',
    description: 'ulimit options, e.g. nofile=1024:2048',
    removes: 'name',
    add: (spec, values) =>
      withContainer(spec, {
        Ulimits: merged(containerOf(spec).Ulimits, values.map(parseUlimit), (one) => one.Name),
      }),
    remove: (spec, names) =>
      withContainer(spec, {
        Ulimits: withoutKeys(containerOf(spec).Ulimits, names.map(envKey), (one) => one.Name),
      }),
  },
];

/** A service reserves only an amount of a resource. The scheduler chooses the individual units. */
function reservedResource(text: string): GenericResource {
  const resource = parseGenericResource(text);
  if (!resource.NamedResourceSpec) return resource;
  throw new UsageError(
    `--generic-resource "${text}": write an amount, e.g. ${resource.NamedResourceSpec.Kind}=1; only nodes have named resources`,
  );
}

/** The list flags of `create`; `update` has each as --NAME-add and --NAME-rm. */
export const listFlags: readonly ListFlag[] = [
  ...labelFlags,
  ...placementFlags,
  ...attachmentFlags,
  ...containerListFlags,
];

/** Normalizes a capability's name. Case and the prefix `CAP_` don't matter. */
function capability(text: string): string {
  const name = text.trim().toUpperCase();
  return name === 'ALL' || name === 'RESET' || name.startsWith('CAP_') ? name : `CAP_${name}`;
}

/** Adds capabilities to a list. `RESET` empties the list first, and `ALL` replaces all other capabilities. */
function withMore(list: readonly string[], added: readonly string[]): string[] {
  const before = added.includes('RESET') ? [] : list;
  const all = new Set([...before, ...added.filter((one) => one !== 'RESET')]);
  return all.has('ALL') ? ['ALL'] : [...all].sort();
}

/** Applies `--cap-add` and `--cap-drop`. Each flag also removes its capabilities from the opposite list. */
export function withCapabilities(
  spec: ServiceSpec,
  added: readonly string[],
  dropped: readonly string[],
): ServiceSpec {
  const { CapabilityAdd = [], CapabilityDrop = [] } = containerOf(spec);
  const adds = added.map(capability);
  const drops = dropped.map(capability).filter((one) => one === 'RESET' || !adds.includes(one));
  return withContainer(spec, {
    CapabilityAdd: withMore(
      CapabilityAdd.filter((one) => !drops.includes(one)),
      adds,
    ),
    CapabilityDrop: withMore(
      CapabilityDrop.filter((one) => !adds.includes(one)),
      drops,
    ),
  });
}
