/** Reads the text of forms, and writes it as flags. Pure. */
import type { Labels } from '../../../../proto/objects/objects.ts';

/** The words of a list with commas or spaces. */
export function wordsOf(text: string): string[] {
  return text.split(/[\s,]+/).filter(Boolean);
}

/** `--flag A --flag B` */
export function repeated(flag: string, values: readonly string[]): string[] {
  return values.flatMap((value) => [flag, value]);
}

export function flagIf(isSet: boolean, ...words: string[]): string[] {
  return isSet ? words : [];
}

/** From lines of KEY=VALUE or KEY. Lines that start with # are comments. */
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

/** The labels that differ between two texts, with their new values; undefined for those that were removed. */
export function labelEdits(before: string, after: string): Map<string, string | undefined> {
  const [was, is] = [parseLabels(before), parseLabels(after)];
  const keys = [...new Set([...was.keys(), ...is.keys()])].filter((key) => was.get(key) !== is.get(key));
  return new Map(keys.map((key) => [key, is.get(key)]));
}

/** `present` with the edits, and the edited keys to which someone else has given another value since `seen`. */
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
