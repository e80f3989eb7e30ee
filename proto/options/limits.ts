/**
 * The limits of what a request may contain. In: a request's body or a spec. Out: an error that names the field and its limit. Pure.
 *
 * An admin may exceed a limit with a warning. A limit with a `name` protects other stacks, so there the warning ends at a bound, which admins can raise.
 * Only new requests are checked. Code that reads stored specs must accept any size, because they may predate a limit.
 */
import { ShoalError } from '../runtime/errors.ts';
import { shoal } from '../syntax/recommended-commands.ts';
import { highestMaxReplicas } from './cluster-settings.ts';

/** `entries` are those of a list or a map, and `items` are the parts of a text between commas. */
type Unit = 'entries' | 'items' | 'characters' | 'steps' | 'tasks' | 'values';

export interface Limit {
  /** What is limited, for the reference. */
  readonly what: string;
  readonly most: number;
  readonly unit: Unit;
  /** The name for `swarm update --limit`. Only limits of values that cost more than their bytes in the request have one. */
  readonly name?: string;
}

/** What applies to an admin's request. Other users' requests have none. */
export interface AdminLimits {
  /** The bounds that `swarm update --limit` has set, by name. */
  readonly raised: ReadonlyMap<string, number>;
  warn(warning: string): void;
}

/** An admin's bound is this many times a named limit. The managers' work for such a stack still takes only seconds. */
export const adminFactor = 4;

export interface FieldLimit extends Limit {
  /**
   * Each is the name of a value's parent and its own name, as in `Mounts.Target`. `*` stands for any text, and the letter case is ignored. A test fails
   * for a field that no schema or option has, because a renamed field would otherwise get the general limit.
   */
  readonly fields: readonly string[];
}

const anyField = ['*'];

function labels(...names: string[]): string[] {
  return names.map((name) => `Labels.${name}`);
}

const listOptions = {
  fields: labels(
    'shoal.depends-on',
    'shoal.devices',
    'shoal.security-opt',
    'shoal.backup.exclude',
    'shoal.backup.dump-of',
    'shoal.files.writable',
    'shoal.files.user-owned',
    'shoal.route.certificate',
    'shoal.routes.trusted-proxies',
  ),
  what: '`shoal.depends-on`, `shoal.devices`, `shoal.security-opt`, `shoal.backup.exclude`, `shoal.backup.dump-of`, `shoal.files.*`, `shoal.route.certificate`, `shoal.routes.trusted-proxies`',
};

/** The first row that matches a field applies, for each unit. Rows with Infinity name fields that have checks of their own. */
export const fieldLimits: readonly FieldLimit[] = [
  // A field of the body itself has no parent.
  { most: Infinity, unit: 'characters', fields: ['.Data'], what: '' },
  { most: Infinity, unit: 'entries', fields: ['EndpointSpec.Ports'], what: '' },
  // The scheduler builds a tree of all nodes with a level for each preference, and subnets are compared in pairs.
  {
    most: 100,
    unit: 'entries',
    fields: ['Placement.Preferences', 'IPAM.Config', 'IPAMOptions.Configs'],
    what: 'placement preferences; the subnets of a network',
    name: 'preferences',
  },
  // The leader goes through these lists for each task or node, and through the mounts for each volume.
  {
    most: 250,
    unit: 'entries',
    fields: ['*.Mounts', '*.Networks', '*.GenericResources'],
    what: 'the mounts, networks or generic resources of a service',
    name: 'mounts',
  },
  {
    most: 2_000,
    unit: 'entries',
    fields: ['*.Constraints', '*.Aliases', '*.Secrets', '*.Configs'],
    what: 'the constraints, aliases, secrets or configs of a service',
    name: 'constraints',
  },
  {
    most: 10_000,
    unit: 'entries',
    fields: anyField,
    what: 'any other list or map, such as variables, labels and options',
  },
  { most: 500, unit: 'items', ...listOptions, name: 'label-items' },
  { most: 65_536, unit: 'characters', ...listOptions },
  {
    most: 2 ** 20,
    unit: 'characters',
    fields: labels(
      'shoal.route',
      'shoal.backup.dump',
      'shoal.backup.load',
      'shoal.hooks',
      'shoal.publish-addresses',
      'shoal.container',
      'shoal.acme.ca',
      'shoal.acme.dns.command',
    ),
    what: '`shoal.route`, `shoal.backup.dump`, `shoal.backup.load`, `shoal.hooks`, `shoal.publish-addresses`, `shoal.container`, `shoal.acme.ca`, `shoal.acme.dns.command`',
  },
  { most: 4_096, unit: 'characters', fields: labels('shoal.*'), what: 'any other label `shoal.*`' },
  {
    most: 1_000,
    unit: 'characters',
    fields: ['Origin.*', 'Inputs.*', 'Repository.*'],
    what: "a deploy's `--message`, and each name that a deploy records, such as that of a variable or a remote",
  },
  // This is the longest path in Linux.
  {
    most: 4_096,
    unit: 'characters',
    fields: [
      'Mounts.Source',
      'Mounts.Target',
      'Networks.Aliases',
      'ContainerSpec.Hostname',
      'ContainerSpec.Hosts',
      'Placement.Constraints',
      'Images.Constraints',
      'Spread.SpreadDescriptor',
    ],
    what: "a mount's source or target, an alias, a host name, an extra host, a constraint or a preference",
  },
  {
    most: 2 ** 20,
    unit: 'characters',
    fields: anyField,
    what: "any other text, such as a variable, an argument or a label's value",
  },
];

/** The limits that belong to no single field. */
// biome-ignore format: a row is easier to read on one line
export const limits = {
  name: { most: 1_024, unit: 'characters', what: 'the name of a label, an option or a field' },
  body: { most: 250_000, unit: 'values', what: "the JSON in a request of a user who is not an admin" },
  filter: { most: 10_000, unit: 'values', what: 'a filter of a list' },
  labelFilter: { most: 100, unit: 'values', what: 'a filter by labels' },
  stackServices: { most: 500, unit: 'entries', what: 'the services or networks of a stack', name: 'services' },
  stackData: { most: 2_000, unit: 'entries', what: 'the secrets or configs of a stack', name: 'secrets' },
  stackReplicas: { most: highestMaxReplicas, unit: 'tasks', what: "all of a stack's services together", name: 'tasks' },
  templates: { most: 100_000, unit: 'steps', what: 'the templates of all services, secrets or configs in a request', name: 'templates' },
  // The leader expands these templates for each task.
  nameTemplates: { most: 5_000, unit: 'steps', what: "the templates in a service's host name and mount sources", name: 'name-templates' },
} as const satisfies Record<string, Limit>;

/** Returns the largest size that the caller may ask for. */
export function boundOf({ most, name }: Limit, admin: AdminLimits | undefined): number {
  if (!admin) return most;
  return name === undefined ? Infinity : Math.max(most * adminFactor, admin.raised.get(name) ?? 0);
}

export const raiseAdvice = (name: string, size: number | 'NUMBER') =>
  `, or run "${shoal} swarm update --limit ${name}=${size}"`;

interface Exceptions {
  readonly admin?: AdminLimits | undefined;
  readonly storedSize?: () => number;
}

/** Throws 'invalid-argument' if `size` is above the caller's bound and above the size that is already stored. Warns an admin above the limit. */
export function refuseAbove(
  limit: Limit,
  where: string,
  size: number,
  { admin, storedSize = () => 0 }: Exceptions = {},
): void {
  const { most, unit, name } = limit;
  if (size <= most || size <= storedSize()) return;
  const bound = boundOf(limit, admin);
  if (size <= bound) {
    admin?.warn(
      `${where} has ${size} ${unit}, which is accepted, but only admins may exceed the limit of ${most} (docs/reference/limits.md)`,
    );
    return;
  }
  const advice = unit === 'characters' ? 'shorten it' : 'use fewer';
  // Steps are only counted up to the bound, so the size that is needed is not known.
  const raising = admin && name ? raiseAdvice(name, unit === 'steps' ? 'NUMBER' : size) : '';
  throw new ShoalError(
    'invalid-argument',
    `${where} must be within the limit of ${bound} ${unit}, but has ${size}: ${advice}${raising} (docs/reference/limits.md)`,
  );
}

/** Checks every list, map and text in `value`. A field may be as large as the same field in any of the `stored` values. */
export function checkLimits(
  value: unknown,
  what: string,
  stored: () => readonly unknown[] = () => [],
  admin?: AdminLimits,
): void {
  let storedSizes: Map<string, number> | undefined;
  // Each field gets one warning, however many of its values are too large.
  const warnings = new Map<string, string>();
  findExcess(value, what, (limit, field, path, size) => {
    const key = `${limit.unit} ${field}`;
    storedSizes ??= largestExcess(stored());
    refuseAbove(limit, path, size, {
      admin: admin && { ...admin, warn: (warning) => warnings.set(key, warning) },
      storedSize: () => storedSizes?.get(key) ?? 0,
    });
  });
  for (const warning of warnings.values()) admin?.warn(warning);
}

function largestExcess(values: readonly unknown[]): Map<string, number> {
  const sizes = new Map<string, number>();
  for (const value of values)
    findExcess(value, '', ({ unit }, field, _path, size) => {
      sizes.set(`${unit} ${field}`, Math.max(size, sizes.get(`${unit} ${field}`) ?? 0));
    });
  return sizes;
}

/** Matches the fields that any of `fields` names. */
export function patternOf(fields: FieldLimit['fields']): RegExp {
  const alternatives = fields.map((field) => field.replaceAll('.', '\\.').replaceAll('*', '.*'));
  return new RegExp(`^(${alternatives.join('|')})$`, 'is');
}

const matchers = fieldLimits.map((limit) => ({ limit, pattern: patternOf(limit.fields) }));

export function limitOf(field: string, unit: Unit): Limit | undefined {
  return matchers.find(({ limit, pattern }) => limit.unit === unit && pattern.test(field))?.limit;
}

/** Smaller values need no search for their row. */
const lowestLimit = Math.min(...fieldLimits.map(({ most }) => most));

type Report = (limit: Limit, field: string, path: string, size: number) => void;

/** Reports each size above its limit before it looks inside that value. The lists of one field count together, such as the aliases on all networks. */
function findExcess(root: unknown, rootPath: string, report: Report): void {
  const totals = new Map<string, number>();
  const visit = (value: unknown, parent: string, name: string, path: string): void => {
    const field = `${parent}.${name}`;
    const measure = (unit: Unit, size: number) => {
      const limit = size > lowestLimit && limitOf(field, unit);
      if (limit && size > limit.most) report(limit, field, path, size);
    };
    if (typeof value === 'string') {
      measure('characters', value.length);
      if (value.length > lowestLimit) measure('items', value.split(',').length);
    } else if (Array.isArray(value)) {
      totals.set(field, (totals.get(field) ?? 0) + value.length);
      measure('entries', totals.get(field)!);
      for (const [index, item] of value.entries()) visit(item, parent, name, `${path}[${index}]`);
    } else if (typeof value === 'object' && value !== null) {
      const keys = Object.keys(value);
      measure('entries', keys.length);
      for (const key of keys) {
        if (key.length > limits.name.most)
          report(limits.name, `${field} name`, `a name in ${path}`, key.length);
        visit((value as Record<string, unknown>)[key], name, key, `${path}.${key}`);
      }
    }
  };
  visit(root, '', '', rootPath);
}
