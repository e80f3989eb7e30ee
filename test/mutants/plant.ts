/** Plants a bug into the text of a compiled file, without side effects. */
import type { Mutant } from './mutant.ts';

/** Returns `text` with the bug planted. Throws if the search text does not occur exactly once, which means that the bug list is out of date. */
export function planted(text: string, { name, file, search, replace }: Mutant): string {
  const parts = text.split(search);
  if (parts.length !== 2) {
    throw new Error(
      `the planted bug "${name}" is out of date: what it replaces stands ${parts.length - 1} times in ${file}`,
    );
  }
  return parts.join(replace);
}
