/** The state that all parts of the compiler share: the stack's name, the files, and the reported problems. */
import { stackLabel } from '../../proto/objects/objects.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import type { Variables } from './interpolate.ts';
import type { ComposeFile, ComposeNetwork, ComposeService } from './schema.ts';
import { findIn, located, type Path, Problems, type Tree } from './yaml/yaml-tree.ts';

/** Reads a file that a compose file refers to, or returns undefined if it is missing. `path` is absolute when the compose file has an absolute path. */
export type ReadFile = (path: string) => string | Uint8Array | undefined;

/** A compose file that matches the schema. */
export interface ParsedCompose {
  readonly file: ComposeFile;
  readonly tree: Tree;
  readonly problems: Problems;
}

interface Client {
  readonly environment: Variables;
  readonly readFile: ReadFile;
  /** See ComposeInput.edit. */
  readonly isEdit: boolean;
  /** Resolves a path relative to the compose file's directory; `~` is the user's home directory. */
  readonly resolve: (name: string) => string;
}

export class Scope {
  readonly stackName: string;
  readonly file: ComposeFile;
  readonly client: Client;
  /** Unsupported features of valid files, which are reported when the stack is deployed. */
  readonly refusals = new Problems();
  /** The file position of each object, keyed by `kind name`, for reporting problems that are found later. */
  readonly places = new Map<string, string>();
  readonly #parsed: ParsedCompose;

  constructor(stackName: string, parsed: ParsedCompose, client: Client) {
    this.stackName = stackName;
    this.file = parsed.file;
    this.client = client;
    this.#parsed = parsed;
  }

  error(path: Path, message: string): void {
    this.#parsed.problems.error(findIn(this.#parsed.tree, path).at, path, message);
  }

  warn(path: Path, message: string): void {
    this.#parsed.problems.warn(findIn(this.#parsed.tree, path).at, path, message);
  }

  refuse(path: Path, message: string): void {
    this.refusals.error(findIn(this.#parsed.tree, path).at, path, message);
  }

  remember(kind: string, name: string, path: Path): void {
    this.places.set(`${kind} ${name}`, located(findIn(this.#parsed.tree, path).at, path));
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

  has(name: string): boolean {
    try {
      return this.client.readFile(this.client.resolve(name)) !== undefined;
    } catch {
      // The file exists. Reading it later will report why it is unreadable.
      return true;
    }
  }

  /** Returns the contents of the file that the setting at `path` names. The file must exist. */
  read(path: Path, name: string): Uint8Array | undefined {
    const place = this.client.resolve(name);
    try {
      const content = this.client.readFile(place);
      if (content === undefined) this.error(path, `file ${name} not found (looked for ${place})`);
      return typeof content === 'string' ? Buffer.from(content) : content;
    } catch (error) {
      this.error(path, `file ${place} can't be read: ${messageOf(error)}`);
      return undefined;
    }
  }

  /** Returns an object's name in the cluster: its explicit name, or else its key prefixed with the stack's name. */
  nameOf(key: string, object: Pick<ComposeNetwork, 'name' | 'external'> | undefined): string {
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

  /** Reports the key at `path` if the service also sets the label that this key becomes. */
  checkLabel(path: Path, { deploy }: ComposeService, label: string): void {
    if (deploy?.labels?.[label] !== undefined)
      this.error(path, `duplicates the label ${label} under deploy.labels: keep one of the two`);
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
