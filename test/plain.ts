/** Lets tests of a message's wording ignore the placeholders of its commands. */
import { withPlainCommands } from '../proto/syntax/recommended-commands.ts';

/** Returns a text, or an array or object with texts, as a program would get it. */
export function plain<T>(value: T): T {
  if (typeof value === 'string') return withPlainCommands(value) as T;
  if (Array.isArray(value)) return value.map(plain) as T;
  if (value?.constructor !== Object) return value;
  return Object.fromEntries(Object.entries(value).map(([key, field]) => [key, plain(field)])) as T;
}
