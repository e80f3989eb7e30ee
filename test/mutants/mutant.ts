/**
 * A typical bug that is planted into the compiled project. `file` is relative to dist/manager. `search` must occur in the file
 * exactly once, and is replaced by `replace`. The name describes the bug.
 */
export interface Mutant {
  readonly name: string;
  readonly file: string;
  readonly search: string;
  readonly replace: string;
}

/** Returns a factory for the mutants of one folder, given relative to dist/manager with a trailing slash. */
export function mutantsOf(
  folder: string,
): (name: string, file: string, search: string, replace: string) => Mutant {
  return (name, file, search, replace) => ({ name, file: `${folder}${file}.js`, search, replace });
}
