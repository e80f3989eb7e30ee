/** The state that all parts of the compiler share: the stack's name, the files, and the reported problems. */
import { stackLabel } from '../../proto/objects/objects.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import type { ComposeFile } from './schema.ts';
import {
  formatPath,
  nowhere,
  type Path,
  type Place,
  type Problems,
  placeIn,
  type Tree,
} from './yaml/yaml-tree.ts';

/** Reads a file that a compose file refers to, or returns undefined if it is missing. `path` is absolute when the compose file has an absolute path. */
export type ReadFile = (path: string) => string | Uint8Array | undefined;

/** Reported problems with their positions, as `file:line: path: message`. */
export class ProblemList implements Problems {
  readonly #errors = new Set<string>();
  readonly #warnings = new Set<string>();

  get errors(): readonly string[] {
    return [...this.#errors];
  }

  get warnings(): readonly string[] {
    return [...this.#warnings];
  }

  error(place: Place, path: Path, message: string): void {
    this.#errors.add(formatProblem(place, path, message));
  }

  warn(place: Place, path: Path, message: string): void {
    this.#warnings.add(formatProblem(place, path, message));
  }
}

function formatProblem(place: Place, path: Path, message: string): string {
  return [formatPlace(place, path), message].filter(Boolean).join(': ');
}

function formatPlace(place: Place, path: Path): string {
  return [place === nowhere ? '' : `${place.file}:${place.line}`, formatPath(path)]
    .filter(Boolean)
    .join(': ');
}

export class Scope {
  readonly stackName: string;
  readonly file: ComposeFile;
  readonly environment: Readonly<Record<string, string>>;
  readonly problems: ProblemList;
  /** Unsupported features of valid files, which are reported when the stack is deployed. */
  readonly refusals = new ProblemList();
  /** The file position of each object, keyed by `kind name`, for reporting problems that are found later. */
  readonly places = new Map<string, string>();
  readonly #tree: Tree;
  readonly #readFile: ReadFile;
  /** Resolves a path relative to the compose file's directory; `~` is the user's home directory. */
  readonly resolve: (name: string) => string;

  constructor(
    input: {
      stackName: string;
      environment: Readonly<Record<string, string>>;
      readFile: ReadFile;
      resolve: (name: string) => string;
    },
    parsed: { file: ComposeFile; tree: Tree; problems: ProblemList },
  ) {
    this.stackName = input.stackName;
    this.environment = input.environment;
    this.#readFile = input.readFile;
    this.resolve = input.resolve;
    this.file = parsed.file;
    this.#tree = parsed.tree;
    this.problems = parsed.problems;
  }

  error(path: Path, message: string): void {
    this.problems.error(placeIn(this.#tree, path), path, message);
  }

  warn(path: Path, message: string): void {
    this.problems.warn(placeIn(this.#tree, path), path, message);
  }

  refuse(path: Path, message: string): void {
    this.refusals.error(placeIn(this.#tree, path), path, message);
  }

  /** Stores the position of an object. */
  remember(kind: string, name: string, path: Path): void {
    this.places.set(`${kind} ${name}`, formatPlace(placeIn(this.#tree, path), path));
  }

  /** Returns the result of `read`. If `read` throws 'invalid-argument', reports the error at `path` and returns undefined. */
  attempt<T>(path: Path, read: () => T): T | undefined {
    try {
      return read();
    } catch (error) {
      if (!isShoalError(error, 'invalid-argument')) throw error;
      this.error(path, error.message);
      return undefined;
    }
  }

  /** Applies `read` to the value at `path`. Returns undefined when there is no value. */
  given<V, T>(path: Path, value: V | undefined, read: (value: V) => T): T | undefined {
    return value === undefined ? undefined : this.attempt(path, () => read(value));
  }

  /** A variable of the user's environment. */
  variable(name: string): string | undefined {
    return Object.hasOwn(this.environment, name) ? this.environment[name] : undefined;
  }

  has(name: string): boolean {
    try {
      return this.#readFile(this.resolve(name)) !== undefined;
    } catch {
      // The file exists. Reading it later will report why it is unreadable.
      return true;
    }
  }

  /** Returns the contents of the file that the setting at `path` names. The file must exist. */
  read(path: Path, name: string): Uint8Array | undefined {
    const content = this.#contentOf(path, name);
    if (content === null) return undefined;
    if (content === undefined) {
      this.error(path, `file ${name} not found (looked for ${this.resolve(name)})`);
      return undefined;
    }
    return typeof content === 'string' ? Buffer.from(content) : content;
  }

  /** Reports an error and returns null for a directory or an otherwise unreadable file. */
  #contentOf(path: Path, name: string): ReturnType<ReadFile> | null {
    try {
      return this.#readFile(this.resolve(name));
    } catch (error) {
      this.error(path, `file ${this.resolve(name)} can't be read: ${messageOf(error)}`);
      return null;
    }
  }

  /** Returns an object's name in the cluster: its explicit name, or else its key prefixed with the stack's name. */
  nameOf(
    key: string,
    object:
      | { name?: string | undefined; external?: { is: boolean; name: string | undefined } | undefined }
      | undefined,
  ): string {
    // An empty name, such as from an unset variable, counts as absent.
    if (object?.external?.is) return object.external.name || object.name || key;
    return object?.name || `${this.stackName}_${key}`;
  }

  /** Reports a name that the cluster would refuse. A valid stack name and a valid key can combine to an invalid name. */
  checkName(kind: 'service' | 'network' | 'secret' | 'config', path: Path, name: string): void {
    const isData = kind === 'secret' || kind === 'config';
    const longest = isData ? 64 : 63;
    const isMadeUp = name === `${this.stackName}_${String(path.at(-1))}`;
    const origin = isMadeUp ? ` (the stack's name, _ and ${String(path.at(-1))})` : '';
    const otherwise = kind === 'service' ? '' : isMadeUp ? ', or set another name with name:' : '';
    if (name.length > longest) {
      const message = `the ${kind}'s name ${name}${origin} has ${name.length} characters, but the maximum is ${longest}`;
      this.error(path, `${message}: shorten it${otherwise}`);
    } else if (!(isData ? /^[a-z\d]([\w.-]*[a-z\d])?$/i : /^[a-z\d]([\w-]*[a-z\d])?$/i).test(name)) {
      const characters = `letters, digits, -${isData ? ', .' : ''} and _, starting and ending with a letter or digit`;
      this.error(path, `the ${kind}'s name ${name}${origin} is not valid: use ${characters}${otherwise}`);
    }
  }

  labels(own: Record<string, string> | undefined): Record<string, string> {
    return { ...own, [stackLabel]: this.stackName };
  }
}

/** Returns the object without its undefined fields. */
export function present<T extends object>(fields: { [K in keyof T]: T[K] | undefined }): T {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as T;
}

/** Returns the list, or undefined when it is empty. */
export function some<T>(list: readonly T[] | undefined): T[] | undefined {
  return list && list.length > 0 ? [...list] : undefined;
}
