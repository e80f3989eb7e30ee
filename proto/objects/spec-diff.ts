/** Finds the fields that differ between two specs, and formats them as lines. Different notations of a value count as equal. */

import { durationText, isDurationField } from './duration-text.ts';
import type { ServiceSpec } from './objects.ts';
import { routeLabel, routeTexts } from './route-label.ts';
import { hidden, serviceWithoutSecrets, variableWithoutValue } from './secret-values.ts';
import type { DescribedUpdate, FieldChange } from './service.ts';
import { canonicalServiceSpec, sameValue } from './spec-normalization.ts';

const longestValue = 120;
const shownBefore = 20;
/** A value whose JSON is longer than this is shortened in plans and histories. */
const longestKeptValue = 1_000;
const mostKeptWords = 20;

/** Returns the fields that differ, ignoring registry credentials. Empty when the specs are equivalent. */
export function fieldChanges(before: ServiceSpec, after: ServiceSpec): FieldChange[] {
  const changesOf = (from: ServiceSpec, to: ServiceSpec) => compare('', comparable(from), comparable(to));
  const changes = changesOf(before, after);
  if (changes.length === 0) return changes;
  // A change has secret values if hiding them alters it.
  const shown = changesOf(serviceWithoutSecrets(before), serviceWithoutSecrets(after));
  const plain = new Set(shown.map((change) => JSON.stringify(change)));
  return changes.map((change) =>
    plain.has(JSON.stringify(change)) ? change : { ...change, MayBeSecret: true },
  );
}

/** A line for each field that differs between any two values. */
export function valueDifferences(before: object, after: object): string[] {
  return compare('', before, after).map(changeLine);
}

/** A line like `ContainerSpec.Image: web:1 → web:2`. */
export function changeLine({ Field, From, To, Removed, Added = [], IsReordered }: FieldChange): string {
  if (IsReordered) return `${Field}: another order`;
  if (Removed)
    return `${Field}: ${[...Removed.map((one) => short(`-${one}`)), ...Added.map((one) => short(`+${one}`))].join(' ')}`;
  if (From === undefined && To === undefined) return `${Field}: ${hidden}`;
  const [from, to] = [readable(Field, From), readable(Field, To)];
  const texts = text(from) === text(to) ? shortTexts(From, To) : shortTexts(from, to);
  return `${Field}: ${texts.join(' → ')}`;
}

/** Writes a value as people do: durations with a unit, an image's digest as `image ls` shows it, and routes on one line. */
function readable(field: string, value: unknown): unknown {
  if (isMap(value))
    return Object.fromEntries(
      Object.entries(value).map(([key, inner]) => [key, readable(`${field}.${key}`, inner)]),
    );
  if (typeof value === 'number') return isDurationField(field) ? durationText(value) : value;
  if (typeof value !== 'string') return value;
  if (field === 'ContainerSpec.Image') return value.replace(/(@sha256:[0-9a-f]{12})[0-9a-f]{52}$/, '$1');
  return field === `Labels.${routeLabel}` && value.includes('\n') ? routeTexts(value).join(',') : value;
}

/** Removes the values that may contain a password, because output often ends up in the logs of a CI system. The names of variables stay. */
export function changeWithoutSecrets(change: FieldChange): FieldChange {
  const { Field, MayBeSecret, ...values } = change;
  if (!MayBeSecret) return change;
  const variables = Object.entries(Field === 'ContainerSpec.Env' ? values : {}).flatMap(([key, pairs]) =>
    isWordList(pairs) ? [[key, pairs.map((pair) => variableWithoutValue(pair))]] : [],
  );
  return { Field, MayBeSecret, ...Object.fromEntries(variables) };
}

export function updateWithoutSecrets({ Summary, Changes }: DescribedUpdate): DescribedUpdate {
  return { Summary, Changes: Changes.map(changeWithoutSecrets) };
}

/** Like changeLine, but without those values. */
export function lineWithoutSecrets(change: FieldChange): string {
  const { Field, From, To, Removed, Added, IsReordered } = change;
  if (Field !== 'ContainerSpec.Env' || IsReordered) return changeLine(changeWithoutSecrets(change));
  const [before, after] = [Removed ?? From, Added ?? To].map(
    (pairs) => new Set(isWordList(pairs) ? pairs.map((pair) => pair.split('=', 1)[0]!) : []),
  );
  const sign = (name: string) => (!before!.has(name) ? '+' : after!.has(name) ? '~' : '-');
  return [
    `${Field}:`,
    ...[...new Set([...before!, ...after!])].map((name) => sign(name) + name),
    '(values hidden)',
  ].join(' ');
}

export function updateLine({ Summary, Changes }: DescribedUpdate, lineOf = changeLine): string {
  return [Summary, Changes.map(lineOf).join('; ')].filter(Boolean).join(': ');
}

/** Limits the size of a change's values, because a service stores the changes of its last 20 updates. */
export function shortened(change: FieldChange): FieldChange {
  const { From, To, Removed, Added = [] } = change;
  const words = (all: readonly string[]) => all.map((one) => short(one));
  if (Removed) return { ...change, Removed: words(Removed), Added: words(Added) };
  if (Math.max(text(From).length, text(To).length) <= longestKeptValue) return change;
  const [from, to] = shortTexts(From, To);
  // Variables stay a list, so that their names can be shown without their values. Other values keep the text around the first difference.
  const kept = (value: unknown, otherwise: string) =>
    isWordList(value) && change.Field === 'ContainerSpec.Env'
      ? words(value.length > mostKeptWords ? [...value.slice(0, mostKeptWords), '…'] : value)
      : otherwise;
  return {
    ...change,
    ...(From !== undefined && { From: kept(From, from) }),
    ...(To !== undefined && { To: kept(To, to) }),
  };
}

function comparable(spec: ServiceSpec): unknown {
  const { PullOptions: _secret, ...ContainerSpec } = spec.TaskTemplate.ContainerSpec;
  return canonicalServiceSpec({ ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } });
}

function compare(path: string, before: unknown, after: unknown): FieldChange[] {
  if (sameValue(before, after)) return [];
  if (isMap(before) && isMap(after)) {
    const keys = [...new Set([...Object.keys(before), ...Object.keys(after)])];
    return keys.flatMap((key) => compare(path === '' ? key : `${path}.${key}`, before[key], after[key]));
  }
  const Field = path.replace(/^TaskTemplate\./, '');
  if (Field === `Labels.${routeLabel}` && typeof before === 'string' && typeof after === 'string') {
    const lists = [before, after].map(routeTexts);
    if (lists.some(({ length }) => length > 1)) return compare(path, lists[0], lists[1]);
  }
  const reordered = [{ Field, IsReordered: true } as const];
  const key = keys[Field.slice(Field.lastIndexOf('.') + 1)];
  const items = key && isObjectList(before) && isObjectList(after) && compareLists(path, key, before, after);
  if (items) return items.length > 0 ? items : reordered;
  if (!isWordList(before) || !isWordList(after) || !wordSets.test(Field))
    return [
      { Field, ...(before !== undefined && { From: before }), ...(after !== undefined && { To: after }) },
    ];
  const [had, has] = [new Set(before), new Set(after)];
  const Removed = before.filter((one) => !has.has(one));
  const Added = after.filter((one) => !had.has(one));
  return Removed.length + Added.length > 0 ? [{ Field, Removed, Added }] : reordered;
}

/** Lists of strings whose items are independent of each other. */
const wordSets = /(Env|Constraints|CapabilityAdd|CapabilityDrop|Hosts|Groups|shoal\.route)$/;

/** Maps each list of objects to the function that identifies an item in that list. */
const keys: Readonly<Record<string, (item: Record<string, unknown>) => string>> = {
  Mounts: ({ Target }) => String(Target),
  Networks: ({ Target }) => String(Target),
  Secrets: ({ SecretName }) => String(SecretName),
  Configs: ({ ConfigName }) => String(ConfigName),
  Ulimits: ({ Name }) => String(Name),
  Ports: ({ PublishedPort, TargetPort, Protocol }) => `${PublishedPort ?? ''}:${TargetPort}/${Protocol}`,
};

/** Returns the function that identifies an item of the list `field`, or undefined if the list is a single value, as a command is. */
export function itemKeyOf(field: string): ((item: unknown) => string) | undefined {
  if (Object.hasOwn(keys, field)) return (item) => keys[field]!(item as Record<string, unknown>);
  return wordSets.test(field) ? String : undefined;
}

/** Compares lists item by item, so that equal items don't obscure the difference. Returns undefined if two items share a key. */
function compareLists(
  path: string,
  key: (item: Record<string, unknown>) => string,
  before: readonly Record<string, unknown>[],
  after: readonly Record<string, unknown>[],
): FieldChange[] | undefined {
  const [was, is] = [before, after].map((list) => new Map(list.map((item) => [key(item), item])));
  if (was!.size < before.length || is!.size < after.length) return undefined;
  const names = [...new Set([...was!.keys(), ...is!.keys()])];
  return names.flatMap((name) => compare(`${path} ${name}`, was!.get(name), is!.get(name)));
}

function shortTexts(before: unknown, after: unknown): [string, string] {
  const [from, to] = [text(before), text(after)];
  const same = sameStart(from, to);
  return [short(from.slice(same), same), short(to.slice(same), same)];
}

/** Returns how many characters of the common prefix to omit. A few characters are kept as context. */
function sameStart(from: string, to: string): number {
  if (Math.max(from.length, to.length) <= longestValue) return 0;
  const limit = Math.min(from.length, to.length);
  let same = 0;
  while (same < limit && from[same] === to[same]) same += 1;
  return Math.max(0, same - shownBefore);
}

export function isMap(value: unknown): value is Record<string, unknown> {
  return typeof value === 'object' && value !== null && !Array.isArray(value);
}

function isWordList(value: unknown): value is string[] {
  return Array.isArray(value) && value.every((item) => typeof item === 'string');
}

function isObjectList(value: unknown): value is Record<string, unknown>[] {
  return Array.isArray(value) && value.every(isMap);
}

function text(value: unknown): string {
  if (value === undefined) return '(not set)';
  return typeof value === 'string' ? value : JSON.stringify(value);
}

function short(value: string, leftOut = 0): string {
  const start = leftOut > 0 ? '…' : '';
  const line = value.replaceAll('\n', '\\n');
  return start + (line.length > longestValue ? `${line.slice(0, longestValue - 1)}…` : line);
}
