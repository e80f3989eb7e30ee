/**
 * Describes the differences between two specs of a service for users: one line per field; different notations of
 * the same value don't count.
 */
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { canonicalServiceSpec, sameValue } from '../../../proto/objects/spec-normalization.ts';

const longestValue = 120;
const shownBefore = 20;

/**
 * Lines like `ContainerSpec.Image: web:1 → web:2`; empty when both specs mean the same. Credentials are left out.
 */
export function differencesOf(before: ServiceSpec, after: ServiceSpec): string[] {
  return compare('', comparable(before), comparable(after));
}

/** The same for any two values. */
export function valueDifferences(before: object, after: object): string[] {
  return compare('', before, after);
}

function comparable(spec: ServiceSpec): unknown {
  const { PullOptions: _secret, ...ContainerSpec } = spec.TaskTemplate.ContainerSpec;
  return canonicalServiceSpec({ ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } });
}

function compare(path: string, before: unknown, after: unknown): string[] {
  if (sameValue(before, after)) return [];
  if (isMap(before) && isMap(after)) {
    const keys = [...new Set([...Object.keys(before), ...Object.keys(after)])];
    return keys.flatMap((key) => compare(path === '' ? key : `${path}.${key}`, before[key], after[key]));
  }
  const name = path.replace(/^TaskTemplate\./, '');
  const key = keys[name.slice(name.lastIndexOf('.') + 1)];
  if (key && isObjectList(before) && isObjectList(after)) return compareLists(path, key, before, after);
  if (isWordList(before) && isWordList(after) && wordSets.test(name)) {
    const gone = before.filter((one) => !after.includes(one)).map((one) => `-${one}`);
    const come = after.filter((one) => !before.includes(one)).map((one) => `+${one}`);
    return [`${name}: ${[...gone, ...come].map((one) => short(one)).join(' ') || 'another order'}`];
  }
  const [from, to] = [text(before), text(after)];
  const same = sameStart(from, to);
  return [`${name}: ${short(from.slice(same), same)} → ${short(to.slice(same), same)}`];
}

/** Lists of words in which each stands for itself. */
const wordSets = /(Env|Constraints|CapabilityAdd|CapabilityDrop|Hosts|Groups)$/;

/** Lists of objects → by what an object is told from the others. */
const keys: Readonly<Record<string, (item: Record<string, unknown>) => string>> = {
  Mounts: ({ Target }) => String(Target),
  Networks: ({ Target }) => String(Target),
  Secrets: ({ SecretName }) => String(SecretName),
  Configs: ({ ConfigName }) => String(ConfigName),
  Ulimits: ({ Name }) => String(Name),
  Ports: ({ PublishedPort, TargetPort, Protocol }) => `${PublishedPort ?? ''}:${TargetPort}/${Protocol}`,
};

/** What differs, item by item: what a list has in common would hide it. */
function compareLists(
  path: string,
  key: (item: Record<string, unknown>) => string,
  before: readonly Record<string, unknown>[],
  after: readonly Record<string, unknown>[],
): string[] {
  const [was, is] = [before, after].map((list) => new Map(list.map((item) => [key(item), item])));
  if (was!.size < before.length || is!.size < after.length)
    return [
      `${path.replace(/^TaskTemplate\./, '')}: ${text(before)} → ${text(after)}`.slice(0, 4 * longestValue),
    ];
  const names = [...new Set([...was!.keys(), ...is!.keys()])];
  const found = names.flatMap((name) => compare(`${path} ${name}`, was!.get(name), is!.get(name)));
  return found.length > 0 ? found : [`${path.replace(/^TaskTemplate\./, '')}: another order`];
}

/** So many characters both begin with that can be left out: a few stay, to see where it is. */
function sameStart(from: string, to: string): number {
  if (Math.max(from.length, to.length) <= longestValue) return 0;
  const limit = Math.min(from.length, to.length);
  let same = 0;
  while (same < limit && from[same] === to[same]) same += 1;
  return Math.max(0, same - shownBefore);
}

function isMap(value: unknown): value is Record<string, unknown> {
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
  return start + (value.length > longestValue ? `${value.slice(0, longestValue - 1)}…` : value);
}
