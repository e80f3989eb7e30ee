import { createHash } from 'node:crypto';

/** Returns a short name for `text`, without characters that are special to HAProxy. */
export function digestOf(text: string): string {
  return createHash('sha256').update(text).digest('hex').slice(0, 24);
}
