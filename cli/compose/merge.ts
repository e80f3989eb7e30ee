/**
 * Normalizes the alternative syntaxes of compose files, and merges several files. Maps are merged, scalars are replaced, and
 * lists are joined. A list item replaces an earlier item with the same key, such as a mount's target or a published port.
 */

import { splitKeyValue } from '../../proto/syntax/key-value.ts';
import { splitPort } from '../../proto/syntax/port-syntax.ts';
import { mountTarget } from './mount.ts';
import {
  type Entry,
  type ListTree,
  type MapTree,
  mapEntries,
  type Path,
  type Tree,
} from './yaml/yaml-tree.ts';

/** Lists that a later file replaces. */
const replacedLists = new Set(['command', 'entrypoint', 'healthcheck.test']);
/** A later file appends to these lists, even if that creates duplicates. Docker does the same, so both clients deploy the same service. */
const extendedLists = new Set([
  'dns',
  'dns_search',
  'extra_hosts',
  'deploy.placement.constraints',
  'deploy.placement.preferences',
  'deploy.resources.reservations.generic_resources',
]);
/** In these maps, a name without a value means the empty string. */
const maps = new Set(['labels', 'sysctls', 'deploy.labels', 'logging.options']);

/** Normalizes every section of the tree to the form that the schema expects. */
export function canonicalTree(tree: Tree): Tree {
  if (tree.kind !== 'map') return tree;
  return mapEntries(tree, (name, value) => {
    if (value.kind !== 'map') return value;
    if (name === 'services') return mapEntries(value, (_, service) => canonicalParts(service, serviceParts));
    if (!['networks', 'volumes', 'secrets', 'configs'].includes(name)) return value;
    return mapEntries(value, (_, object) => canonicalParts(object, { labels: assignmentsToMap }));
  });
}

type Rewrite = (tree: Tree) => Tree;

/** The sections of a service that have several syntaxes. */
const serviceParts: Record<string, Rewrite> = {
  deploy: (deploy) => canonicalParts(deploy, { labels: assignmentsToMap }),
  dns: stringToList,
  dns_search: stringToList,
  env_file: stringToList,
  environment: assignmentsToMap,
  extra_hosts: hostsToList,
  labels: assignmentsToMap,
  networks: namesToMap,
  sysctls: assignmentsToMap,
  tmpfs: stringToList,
};

function canonicalParts(tree: Tree, rewrites: Record<string, Rewrite>): Tree {
  if (tree.kind !== 'map') return tree;
  return mapEntries(tree, (name, value) => (Object.hasOwn(rewrites, name) ? rewrites[name]!(value) : value));
}

/** Converts `[A=1, B]` to `{A: 1, B: null}`. Other forms are left for the schema to reject. */
function assignmentsToMap(tree: Tree): Tree {
  return listToMap(tree, (text) => splitKeyValue(text, null));
}

/** Converts `[a, b]` to `{a: null, b: null}`. */
function namesToMap(tree: Tree): Tree {
  return listToMap(tree, (text) => [text, null]);
}

function listToMap(tree: Tree, entryOf: (text: string) => [string, string | null]): Tree {
  if (tree.kind !== 'list') return tree;
  const entries = new Map<string, Entry>();
  for (const item of tree.items) {
    if (item.kind !== 'scalar' || typeof item.value !== 'string') return tree;
    const [name, value] = entryOf(item.value);
    entries.set(name, { at: item.at, value: { kind: 'scalar', at: item.at, value } });
  }
  return { kind: 'map', at: tree.at, entries };
}

function stringToList(tree: Tree): Tree {
  return tree.kind === 'scalar' && tree.value !== null ? { kind: 'list', at: tree.at, items: [tree] } : tree;
}

/** Converts `{a: ADDRESS}` to `[a:ADDRESS]`. */
function hostsToList(tree: Tree): Tree {
  if (tree.kind !== 'map') return tree;
  const items = [...tree.entries].flatMap(([name, { value }]): Tree[] => {
    // Other values are left for the schema to reject.
    if (value.kind !== 'scalar') return [value];
    return value.value === null ? [] : [{ ...value, value: `${name}:${value.value}` }];
  });
  const textOf = (item: Tree) => (item.kind === 'scalar' ? String(item.value) : '');
  return { kind: 'list', at: tree.at, items: items.sort((a, b) => (textOf(a) < textOf(b) ? -1 : 1)) };
}

/** Returns the section within a service that `path` points to, such as `deploy.labels`, or '' outside services. */
function sectionOf(path: Path): string {
  return path[0] === 'services' ? path.slice(2).join('.') : '';
}

/** Merges `over` into `base`, both normalized. */
export function mergeTrees(base: Tree, over: Tree, path: Path = []): Tree {
  if (over.kind === 'scalar' && over.value === null)
    return maps.has(sectionOf(path.slice(0, -1))) ? over : base;
  // An empty image in a later file comes from an unset variable. Keep the earlier image, because a service needs one.
  if (over.kind === 'scalar' && over.value === '' && sectionOf(path) === 'image') return base;
  if (base.kind === 'map' && over.kind === 'map') {
    if (sectionOf(path) === 'logging' && hasOtherDriver(base, over)) return over;
    const entries = new Map(base.entries);
    for (const [name, entry] of over.entries) {
      const existing = entries.get(name)?.value;
      const value = existing ? mergeTrees(existing, entry.value, [...path, name]) : entry.value;
      entries.set(name, { at: entry.at, value });
    }
    return { ...base, entries };
  }
  if (base.kind === 'list' && over.kind === 'list') return mergeLists(base, over, sectionOf(path));
  return over;
}

/** The options of one log driver don't apply to a different driver. */
function hasOtherDriver(base: MapTree, over: MapTree): boolean {
  const [before, after] = [field(base, 'driver'), field(over, 'driver')];
  return Boolean(before && after) && before !== after;
}

function mergeLists(base: ListTree, over: ListTree, section: string): Tree {
  if (replacedLists.has(section)) return over;
  if (extendedLists.has(section)) return { ...base, items: [...base.items, ...over.items] };
  const keys = new Set(over.items.map((item) => keyOf(item, section)).filter((key) => key !== undefined));
  const kept = base.items.filter((item) => {
    const key = keyOf(item, section);
    return key === undefined || !keys.has(key);
  });
  return { ...base, items: [...kept, ...over.items] };
}

/** Returns the key by which a list's items are merged, or undefined when items are only appended. */
function keyOf(item: Tree, section: string): string | undefined {
  if (section === 'ports') return portKey(item);
  if (section === 'volumes') return mountTarget(item);
  if (section === 'secrets' || section === 'configs') return field(item, 'source');
  return item.kind === 'scalar' ? String(item.value) : undefined;
}

function field(item: Tree, name: string): string | undefined {
  const scalar = item.kind === 'map' ? item.entries.get(name)?.value : item;
  return scalar?.kind === 'scalar' && scalar.value !== null ? String(scalar.value) : undefined;
}

/** Returns the key that identifies a published port when files are merged. */
function portKey(tree: Tree): string | undefined {
  if (tree.kind === 'scalar') {
    const parts = splitPort(String(tree.value));
    return parts && `${parts.published ?? `-${parts.target}`}/${parts.protocol ?? 'tcp'}`;
  }
  if (tree.kind !== 'map') return undefined;
  const field = (name: string) => {
    const value = tree.entries.get(name)?.value;
    return value?.kind === 'scalar' ? value.value : undefined;
  };
  return `${field('published') ?? `-${field('target')}`}/${field('protocol') ?? 'tcp'}`;
}
