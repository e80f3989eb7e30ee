import { createHash } from 'node:crypto';

/** A short name for `text` that has no character with a meaning to HAProxy. */
export function digestOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 24);
}
