/** Pure functions that compare two response bodies key by key, and find missing or extra keys and different types or values. */
import type { Body } from './recording.ts';

export interface Difference {
  /** The path from the body's root, for example `[].Spec.Name`; `[]` is any item of a list. */
  readonly path: string;
  readonly kind: 'missing' | 'added' | 'type' | 'value';
  readonly recorded: unknown;
  readonly answered: unknown;
}

/** These fields differ between clusters, so only their types are compared. */
const volatile = new Set(['Version', 'CreatedAt', 'UpdatedAt', 'Created', 'SystemTime']);

/**
 * Lists the places where `answered` differs from `recorded`. Items of lists are matched by id or name, or else by
 * position.
 */
export function differences(recorded: Body, answered: Body, path = ''): Difference[] {
  const theirs = typeOf(recorded);
  const ours = typeOf(answered);
  if (theirs !== ours) return [{ path, kind: 'type', recorded, answered }];
  if (theirs === 'list') return listDifferences(recorded, answered, path);
  if (theirs !== 'object') return recorded === answered ? [] : [{ path, kind: 'value', recorded, answered }];
  const keys = new Set([...Object.keys(recorded), ...Object.keys(answered)]);
  return [...keys].flatMap((key): Difference[] => {
    const at = `${path}.${key}`;
    if (!(key in answered))
      return [{ path: at, kind: 'missing', recorded: recorded[key], answered: undefined }];
    if (!(key in recorded))
      return [{ path: at, kind: 'added', recorded: undefined, answered: answered[key] }];
    const found = differences(recorded[key], answered[key], at);
    return volatile.has(key) ? found.filter(({ kind }) => kind !== 'value') : found;
  });
}

function listDifferences(recorded: Body[], answered: Body[], path: string): Difference[] {
  const at = `${path}[]`;
  const names: (string | undefined)[] = recorded.map(nameOf);
  const isNamed =
    !names.includes(undefined) &&
    new Set(names).size === names.length &&
    answered.every((item) => nameOf(item) !== undefined);
  const counterpart = (item: Body, index: number): Body =>
    isNamed ? answered.find((other) => nameOf(other) === nameOf(item)) : answered[index];
  const found = recorded.flatMap((item, index): Difference[] => {
    const other = counterpart(item, index);
    return other === undefined
      ? [{ path: at, kind: 'missing', recorded: item, answered: undefined }]
      : differences(item, other, at);
  });
  const added = answered.filter((item, index) =>
    isNamed ? !names.includes(nameOf(item)) : index >= recorded.length,
  );
  return [
    ...found,
    ...added.map((item): Difference => ({ path: at, kind: 'added', recorded: undefined, answered: item })),
  ];
}

function nameOf(item: Body): string | undefined {
  const name: unknown = item?.ID ?? item?.Id ?? item?.Name;
  return typeof name === 'string' && name !== '' ? name : undefined;
}

function typeOf(value: unknown): string {
  if (value === null) return 'null';
  return Array.isArray(value) ? 'list' : typeof value;
}
