/** In-memory replacements for an agent's files, for tests and simulated nodes. */
import type { FileMount } from '../../agent/engine/container-spec.ts';
import type { Contact } from '../../agent/tasks/isolation-monitor.ts';
import type { PlannedFile, TaskFiles } from '../../agent/tasks/secret-files.ts';
import {
  type KnownManager,
  type StoredState,
  type StoredTask,
  type TaskStore,
  withoutCredentials,
} from '../../agent/tasks/task-store.ts';

export class MemoryTaskStore implements TaskStore {
  readonly tasks = new Map<string, StoredTask>();
  managers: readonly KnownManager[] = [];
  lastContact: Contact | undefined;

  async load(): Promise<StoredState> {
    return { tasks: [...this.tasks.values()], managers: [...this.managers], lastContact: this.lastContact };
  }

  put(entry: StoredTask): void {
    this.tasks.set(entry.task.id ?? '', { task: withoutCredentials(entry.task), status: entry.status });
  }

  drop(taskId: string): void {
    this.tasks.delete(taskId);
  }

  putLastContact(lastContact: Contact): void {
    this.lastContact = lastContact;
  }

  putManagers(managers: readonly KnownManager[]): void {
    this.managers = managers;
  }

  async flush(): Promise<void> {}

  async clear(): Promise<void> {
    this.tasks.clear();
    this.managers = [];
    this.lastContact = undefined;
  }
}

/** Keeps task files only in memory, which is enough because simulated containers read no files. */
export class MemoryTaskFiles implements TaskFiles {
  readonly files = new Map<string, readonly PlannedFile[]>();

  async write(taskId: string, files: readonly PlannedFile[]): Promise<readonly FileMount[]> {
    if (files.length > 0) this.files.set(taskId, files);
    return files.map(({ target }, index) => ({ source: `/remembered/${taskId}/${index}`, target }));
  }

  async rewrite(taskId: string, files: readonly PlannedFile[]): Promise<void> {
    this.files.set(taskId, files);
  }

  async giveTo(): Promise<void> {}

  async remove(taskId: string): Promise<void> {
    this.files.delete(taskId);
  }

  async list(): Promise<readonly string[]> {
    return [...this.files.keys()];
  }

  async clear(): Promise<void> {
    this.files.clear();
  }
}
