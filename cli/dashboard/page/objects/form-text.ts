/** Parses the text of form fields, and formats it as command-line flags. Pure. */
import type { Labels } from '../../../../proto/objects/objects.ts';

/** Splits a list that is separated by commas or spaces. */
export function splitList(text: string): string[] {
  return text.split(/[\s,]+/).filter(Boolean);
}

/** Repeats a flag for each value, as in `--flag A --flag B`. */
export function repeated(flag: string, values: readonly string[]): string[] {
  return values.flatMap((value) => [flag, value]);
}

export function flagIf(isSet: boolean, ...words: string[]): string[] {
  return isSet ? words : [];
}

/** Parses lines of KEY=VALUE or KEY. Lines that start with # are comments. */
export function parseLabels(text: string): Map<string, string> {
  const lines = text.split('\n').map((line) => line.trim());
  return new Map(
    lines
      .filter((line) => line !== '' && !line.startsWith('#'))
      .map((line) => {
        const [key = '', ...value] = line.split('=');
        return [key.trim(), value.join('=').trim()];
      }),
  );
}

export function checkLabels(labels: ReadonlyMap<string, unknown>): void {
  if (labels.has('')) throw new Error('A label has no key. Write each label as KEY=VALUE.');
}

/** Returns the labels that differ between two texts, with their new values. Removed labels map to undefined. */
export function labelEdits(before: string, after: string): Map<string, string | undefined> {
  const [was, is] = [parseLabels(before), parseLabels(after)];
  const keys = [...new Set([...was.keys(), ...is.keys()])].filter((key) => was.get(key) !== is.get(key));
  return new Map(keys.map((key) => [key, is.get(key)]));
}

/** Applies the edits to `present`. Also returns the conflicts: edited keys that someone else has changed since `seen`. */
export function mergeLabels(seen: Labels, present: Labels, edits: ReadonlyMap<string, string | undefined>) {
  const [was, labels] = [new Map(Object.entries(seen)), new Map(Object.entries(present))];
  const conflicts: string[] = [];
  for (const [key, value] of edits) {
    const other = labels.get(key);
    if (other !== was.get(key) && other !== value)
      conflicts.push(other === undefined ? `removed ${key}` : `set ${key}=${other}`);
    if (value === undefined) labels.delete(key);
    else labels.set(key, value);
  }
  return { labels: Object.fromEntries(labels), conflicts };
}
