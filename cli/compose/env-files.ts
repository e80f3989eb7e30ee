/**
 * Reads the files that `env_file` names.
 *
 * A service may appear in several compose files. Its `env_file` entries and variables without a value are then resolved in each file before the merge.
 * So a later file's variables always override an earlier file's variables. Pure.
 */
import { parseEnvFile, type Variable } from '../../proto/syntax/env-file.ts';
import { type Variables, variableIn } from './interpolate.ts';
import { type Entry, type MapTree, mapEntries, type Path, type Place, type Tree } from './yaml/yaml-tree.ts';

export interface VariableSources {
  /** Returns the variables of the file `name`. When the file can't be read, reports an error and returns undefined. */
  readonly readFile: (at: Place, path: Path, name: string) => readonly Variable[] | undefined;
  readonly environment: Variables;
}

/** Parts of a value that a shell and docker compose strip, but `docker stack deploy` keeps. */
const keptParts: readonly (readonly [pattern: RegExp, what: string])[] = [
  [/^(["']).*\1$/, 'the quotes'],
  [/\s#/, 'the # and the text after it'],
  [/\s$/, 'the spaces at the end'],
];

/** Like parseEnvFile, but warns about values that are probably mistakes. The warnings omit the values, which may be passwords. */
export function readEnvFile(name: string, content: Uint8Array, warn: (message: string) => void): Variable[] {
  const variables = parseEnvFile(name, content);
  for (const [pattern, what] of keptParts) {
    const names = variables.filter(([, value = '']) => pattern.test(value)).map(([variable]) => variable);
    if (names.length === 0) continue;
    warn(
      `${name}: ${what} are part of the value of ${names.join(', ')}: remove them if that is not intended`,
    );
  }
  return variables;
}

/** Resolves each service's environment within each file's normalized tree. Services that appear in only one file stay unchanged. */
export function withEnvironmentOfFiles(trees: readonly Tree[], sources: VariableSources): Tree[] {
  const names = trees.flatMap((tree) => [...(servicesOf(tree)?.entries.keys() ?? [])]);
  const shared = new Set(names.filter((name, index) => names.indexOf(name) !== index));
  return trees.map((tree) => {
    const services = servicesOf(tree);
    if (tree.kind !== 'map' || !services) return tree;
    const resolved = mapEntries(services, (name, service) =>
      shared.has(name) ? withVariables(service, name, sources) : service,
    );
    return mapEntries(tree, (name, section) => (name === 'services' ? resolved : section));
  });
}

function servicesOf(tree: Tree): MapTree | undefined {
  const services = tree.kind === 'map' ? tree.entries.get('services')?.value : undefined;
  return services?.kind === 'map' ? services : undefined;
}

function withVariables(service: Tree, name: string, sources: VariableSources): Tree {
  if (service.kind !== 'map') return service;
  const { env_file: files, environment, ...rest } = Object.fromEntries(service.entries);
  const items = files?.value.kind === 'list' ? files.value.items : [];
  if ((files && files.value.kind !== 'list') || (environment && environment.value.kind !== 'map'))
    return service;
  // Leave entries in the long syntax until the service is compiled, because they may name optional files.
  if (items.some((item) => item.kind !== 'scalar')) return service;
  const at = files?.at ?? environment?.at;
  if (!at) return service;
  const variables = new Map<string, Entry>();
  const set = (place: Place, variable: string, value: string) =>
    variables.set(variable, { at: place, value: { kind: 'scalar', at: place, value } });
  for (const [index, item] of items.entries()) {
    const file = item.kind === 'scalar' ? String(item.value) : '';
    const read = sources.readFile(item.at, ['services', name, 'env_file', index], file) ?? [];
    for (const [variable, value = variableIn(sources.environment, variable)] of read) {
      if (value !== undefined) set(item.at, variable, value);
    }
  }
  const own = environment?.value.kind === 'map' ? environment.value.entries : [];
  for (const [variable, entry] of own) {
    const isEmpty = entry.value.kind === 'scalar' && entry.value.value === null;
    const value = isEmpty ? variableIn(sources.environment, variable) : undefined;
    if (value === undefined) variables.set(variable, entry);
    else set(entry.at, variable, value);
  }
  const value: Tree = { kind: 'map', at, entries: variables };
  return { ...service, entries: new Map([...Object.entries(rest), ['environment', { at, value }]]) };
}
