/**
 * Stores what the agent needs after a restart: its tasks and their statuses, the managers' addresses, and the last contact with the managers. Each task
 * has a small file that is replaced atomically, so a killed process leaves either the old or the new version. Secrets are never stored: the store does
 * not get their contents, and registry credentials are removed.
 *
 * Callers don't wait for writes. Only the managers' addresses are flushed to disk, because the node can't reconnect without them. After a power failure,
 * task states are read from the containers, and the managers send the tasks again.
 */
import { mkdir, readdir, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { jsonWithBytes, parseWithBytes } from '../../proto/rpc/wire-values.ts';
import { replaceFile } from '../../proto/runtime/durable-file.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { readJsonFile, readRebuildableJsonFile, writeJsonFile } from '../../proto/runtime/json-file.ts';
import type { Log } from '../../proto/runtime/runtime.ts';
import { refuseNewerFormat } from '../../proto/runtime/stored-format.ts';
import type { AgentStatus, WireTask } from '../message-conversion.ts';
import type { Contact } from './isolation-monitor.ts';

export interface StoredTask {
  readonly task: WireTask;
  readonly status: AgentStatus;
}

/** A manager's address, and its weight in the random choice of a manager. */
export interface KnownManager {
  readonly nodeId: string;
  readonly address: string;
  readonly weight: number;
}

/** Describes a manager of which only the address is known. */
export function managerAt(address: string): KnownManager {
  return { nodeId: '', address, weight: 1 };
}

export interface StoredState {
  readonly tasks: StoredTask[];
  readonly managers: KnownManager[];
  readonly lastContact: Contact | undefined;
}

export interface TaskStore {
  load(): Promise<StoredState>;
  /** Saves the task's newest state, without waiting for the write. */
  put(entry: StoredTask): void;
  drop(taskId: string): void;
  putManagers(managers: readonly KnownManager[]): void;
  /** Saves the last contact with the managers, so that it is still known after a quick daemon restart (isolation-monitor.ts). */
  putLastContact(lastContact: Contact): void;
  /** Resolves when everything is written. */
  flush(): Promise<void>;
  /** Deletes everything. */
  clear(): Promise<void>;
}

/** The file with the format version of all files in the agent's directory. Without this file, the version is 1. */
const formatFile = 'format.json';
export const managersFile = 'managers.json';

/**
 * Throws 'not-supported' when a newer version wrote the files in `folder`. To be called before anything is
 * started.
 */
export async function refuseNewerTaskStore(folder: string): Promise<void> {
  const path = join(folder, formatFile);
  refuseNewerFormat(path, (await peek<{ format?: unknown }>(path))?.format);
}

/** Reads the managers stored in `folder`. Resolves with an empty list when the file is missing or unreadable. */
export async function storedManagers(folder: string): Promise<readonly KnownManager[]> {
  const read = await peek<KnownManager[]>(join(folder, managersFile));
  return Array.isArray(read) ? read : [];
}

/** Stores the managers' addresses when a node joins. Without them, a node that is killed before its first session could never reconnect. */
export async function storeFirstManagers(folder: string, addresses: readonly string[]): Promise<void> {
  await writeJsonFile(join(folder, managersFile), addresses.map(managerAt));
}

/** Reads a file without changing it. Damage is reported later, by FileTaskStore.load. */
function peek<T>(path: string): Promise<T | undefined> {
  return readJsonFile<T>(path, '').catch(() => undefined);
}

/** Returns the task without its registry credentials, so that it is safe to write to disk. */
export function withoutCredentials(task: WireTask): WireTask {
  const container = task.spec?.container;
  if (container?.pull_options === undefined) return task;
  const { pull_options: _credentials, ...kept } = container;
  return { ...task, spec: { ...task.spec, container: kept } };
}

export class FileTaskStore implements TaskStore {
  readonly #folder: string;
  readonly #tasks: string;
  readonly #managers: string;
  readonly #lastContactFile: string;
  readonly #log: Log;
  /** File → its new content, or undefined to delete the file. */
  readonly #queued = new Map<string, (() => string) | undefined>();
  #writing: Promise<void> | undefined;

  /** `folder` is a directory that only the agent uses, such as <data-dir>/agent. */
  constructor(folder: string, log: Log) {
    this.#folder = folder;
    this.#tasks = join(folder, 'tasks');
    this.#managers = join(folder, managersFile);
    this.#lastContactFile = join(folder, 'heard.json');
    this.#log = log;
  }

  async load(): Promise<StoredState> {
    await mkdir(this.#tasks, { recursive: true, mode: 0o700 });
    const format = join(this.#folder, formatFile);
    await this.#read(format, 'it is written again');
    this.#write(format, () => JSON.stringify({ format: 1 }));
    const tasks: StoredTask[] = [];
    for (const name of (await readdir(this.#tasks)).sort()) {
      const path = join(this.#tasks, name);
      if (!name.endsWith('.json')) {
        // An interrupted write left this temporary file behind. The original file is still intact.
        await rm(path, { force: true });
        continue;
      }
      const entry = await this.#read<StoredTask>(path, 'the managers will send the task again');
      if (entry?.task?.id !== undefined && entry.status?.state !== undefined) tasks.push(entry);
    }
    const consequence = 'the file will be rebuilt when a manager answers';
    const managers = await this.#read<KnownManager[]>(this.#managers, consequence);
    const lastContact = await this.#read<Contact>(this.#lastContactFile, consequence);
    const isHeard = typeof lastContact?.atMs === 'number' && typeof lastContact.periodMs === 'number';
    return { tasks, managers: managers ?? [], lastContact: isHeard ? lastContact : undefined };
  }

  put({ task, status }: StoredTask): void {
    this.#write(join(this.#tasks, `${task.id}.json`), () =>
      jsonWithBytes({ task: withoutCredentials(task), status }),
    );
  }

  drop(taskId: string): void {
    this.#write(join(this.#tasks, `${taskId}.json`), undefined);
  }

  putLastContact(lastContact: Contact): void {
    this.#write(this.#lastContactFile, () => JSON.stringify(lastContact));
  }

  putManagers(managers: readonly KnownManager[]): void {
    this.#write(this.#managers, () => JSON.stringify(managers));
  }

  async flush(): Promise<void> {
    while (this.#writing !== undefined) await this.#writing;
  }

  async clear(): Promise<void> {
    this.#queued.clear();
    await this.flush();
    await rm(this.#folder, { recursive: true, force: true });
  }

  #write(path: string, content: (() => string) | undefined): void {
    this.#queued.set(path, content);
    this.#writing ??= this.#writeQueued().finally(() => {
      this.#writing = undefined;
    });
  }

  async #writeQueued(): Promise<void> {
    // Yield, so that changes made in the same event loop turn or during the previous write are written together.
    await Promise.resolve();
    for (const [path, content] of this.#queued) {
      this.#queued.delete(path);
      try {
        if (content === undefined) await rm(path, { force: true });
        else await replaceFile(path, content(), { flush: path === this.#managers });
      } catch (error) {
        this.#log.error({ path, reason: messageOf(error) }, 'a file of the task store could not be written');
      }
    }
  }

  #read<T>(path: string, consequence: string): Promise<T | undefined> {
    return readRebuildableJsonFile(path, this.#log, consequence, (text) => parseWithBytes(text));
  }
}
