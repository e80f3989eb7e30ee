/** Checks a compose file against its schema, and reports errors with their lines. */
import type { z } from 'zod';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import {
  type ComposeFile,
  composeFile,
  knownKeys,
  projectKeys,
  refusedServiceKeys,
  refusedTopKeys,
} from './schema.ts';
import {
  findIn,
  type ListTree,
  type Path,
  type Place,
  type Problems,
  type Tree,
  toPlain,
} from './yaml/yaml-tree.ts';

/** Returns the parsed file. If it does not match the schema, reports the errors and returns undefined. */
export function checkSchema(
  tree: Tree,
  problems: Problems,
  explainKey = unknownKey,
): ComposeFile | undefined {
  reportPrototypeKeys(tree, [], problems);
  const result = composeFile.safeParse(toPlain(tree));
  if (result.success) return result.data;
  for (const issue of result.error.issues) reportIssue(issue, tree, problems, explainKey);
  return undefined;
}

/** Reports `__proto__` as a key, which the schema would silently drop. */
function reportPrototypeKeys(tree: Tree, path: Path, problems: Problems): void {
  if (tree.kind === 'scalar') return;
  if (tree.kind === 'list') {
    for (const [index, item] of tree.items.entries()) reportPrototypeKeys(item, [...path, index], problems);
    return;
  }
  for (const [name, { at, value }] of tree.entries) {
    if (name === '__proto__') problems.error(at, [...path, name], 'this name is not allowed');
    else reportPrototypeKeys(value, [...path, name], problems);
  }
}

function reportIssue(
  issue: z.core.$ZodIssue,
  tree: Tree,
  problems: Problems,
  explainKey: typeof unknownKey,
): void {
  const path = issue.path.filter((part) => typeof part !== 'symbol');
  if (issue.code === 'unrecognized_keys') {
    for (const key of issue.keys) {
      const keyPath = [...path, key];
      problems.error(findIn(tree, keyPath).at, keyPath, explainKey(path, key));
    }
    return;
  }
  const { at: place, value: at } = findIn(tree, path);
  const slip = at?.kind === 'list' && issue.code === 'invalid_type' ? mapInList(at) : undefined;
  if (slip) problems.error(slip.at, path, slip.message);
  else problems.error(place, path, describe(issue, at, path));
}

/** Detects the mistake `- NAME: value` in a list of assignments, which YAML reads as a map. */
function mapInList({ items }: ListTree): { at: Place; message: string } | undefined {
  const map = items.find((item) => item.kind === 'map');
  if (map?.kind !== 'map') return undefined;
  const [name, entry] = [...map.entries][0] ?? [];
  const value = entry?.value.kind === 'scalar' ? String(entry.value.value ?? '') : '…';
  return { at: map.at, message: `write "- ${name}=${value}", or "${name}: ${value}" without the dash` };
}

function describe(issue: z.core.$ZodIssue, at: Tree | undefined, path: Path): string {
  if (!at) return `is missing: ${String(path.at(-1))} must be given`;
  switch (issue.code) {
    case 'invalid_type':
      return `must be ${typeNames[issue.expected] ?? issue.expected}, not ${nameOfTree(at)}`;
    case 'invalid_value':
      return `must be one of ${issue.values.map(String).join(', ')}${at.kind === 'scalar' ? `, not ${JSON.stringify(at.value)}` : ''}`;
    case 'invalid_union':
      return at.kind === 'scalar' && at.value === null ? `is empty: it ${issue.message}` : issue.message;
    default:
      return issue.message;
  }
}

const typeNames: Record<string, string> = {
  object: 'a map',
  record: 'a map',
  array: 'a list',
  string: 'a string',
  number: 'a number',
  int: 'a whole number',
  boolean: 'true or false',
};

function nameOfTree(tree: Tree): string {
  if (tree.kind === 'map') return 'a map';
  if (tree.kind === 'list') return 'a list';
  if (tree.value === null) return 'empty';
  const name = typeof tree.value === 'boolean' ? 'a boolean' : typeNames[typeof tree.value];
  return `${name ?? ''} (${JSON.stringify(tree.value)})`;
}

function unknownKey(path: Path, key: string): string {
  const isService = path[0] === 'services' && path.length === 2;
  const refused = isService ? refusedServiceKeys : path.length === 0 ? refusedTopKeys : {};
  const replacement = Object.hasOwn(refused, key) ? refused[key] : undefined;
  const otherwise = projectKeys.has(key) ? `, or use \`${shoal} compose up\`` : '';
  if (replacement !== undefined) return `is not supported in a stack: ${replacement}${otherwise}`;
  const suggested = suggestion(path, key, isService);
  return suggested === undefined ? 'unknown key' : `unknown key (did you mean ${suggested}?)`;
}

/** Suggests the key that was probably meant, preferring keys of the same section. */
function suggestion(path: Path, key: string, isService: boolean): string | undefined {
  const here = sectionOf(path, isService);
  const own = here === undefined ? undefined : closestKey(key, knownKeys[here]);
  if (own !== undefined) return JSON.stringify(own);
  for (const part of Object.keys(knownKeys) as (keyof typeof knownKeys)[]) {
    if (part === here || (part === '' && !isService)) continue;
    const other = closestKey(key, knownKeys[part]);
    if (other === undefined) continue;
    return `${JSON.stringify(other)} ${part === '' ? 'at the top level' : part === 'services' ? 'under a service' : `under ${part}`}`;
  }
  return undefined;
}

function sectionOf(path: Path, isService: boolean): keyof typeof knownKeys | undefined {
  if (path.length === 0) return '';
  if (isService) return 'services';
  const within =
    path[0] === 'services' ? path.slice(2).join('.').replace('rollback_config', 'update_config') : '';
  return within !== '' && within in knownKeys ? (within as keyof typeof knownKeys) : undefined;
}

export function closestKey(key: string, candidates: readonly string[]): string | undefined {
  const maximumDistance = key.length <= 4 ? 1 : 2;
  let best: { name: string; distance: number } | undefined;
  for (const name of candidates) {
    if (Math.abs(key.length - name.length) > maximumDistance) continue;
    const distance = editDistance(key.toLowerCase(), name);
    if (distance <= maximumDistance && (!best || distance < best.distance)) best = { name, distance };
  }
  return best?.name;
}

/** Returns the Levenshtein distance between two words. */
function editDistance(a: string, b: string): number {
  let row = Array.from({ length: b.length + 1 }, (_, index) => index);
  for (let i = 1; i <= a.length; i += 1) {
    const next = [i];
    for (let j = 1; j <= b.length; j += 1) {
      const exchange = row[j - 1]! + (a[i - 1] === b[j - 1] ? 0 : 1);
      next.push(Math.min(exchange, row[j]! + 1, next[j - 1]! + 1));
    }
    row = next;
  }
  return row[b.length]!;
}
