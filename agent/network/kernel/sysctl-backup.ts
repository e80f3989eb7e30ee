/**
 * Saves the host's settings (under /proc/sys) before the data plane changes them, so that they can be restored when the node leaves. The values stay on
 * disk until then. In: settings that are about to change. Out: the former values, for the plan. Settings of our own bridges are not saved, because they
 * disappear with the bridge.
 */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { readRebuildableJsonFile, writeJsonFile } from '../../../proto/runtime/json-file.ts';
import type { Log } from '../../../proto/runtime/runtime.ts';

export class SysctlBackup {
  readonly #file: string;
  readonly #log: Log;
  #values = new Map<string, string>();

  /** `folder` is the directory of the backup file: <data-dir>/agent. */
  constructor(folder: string, log: Log) {
    this.#file = join(folder, 'settings-before.json');
    this.#log = log;
  }

  /** Path under /proc/sys → the value before it was changed. */
  get values(): ReadonlyMap<string, string> {
    return this.#values;
  }

  async load(): Promise<void> {
    const consequence = 'kernel settings that shoald has changed will not be restored when this node leaves';
    const saved = await readRebuildableJsonFile<Record<string, string>>(this.#file, this.#log, consequence);
    if (saved) this.#values = new Map(Object.entries(saved));
  }

  /**
   * Saves the values of `paths` that are not saved yet. Call this before the settings change; the engine also changes some of them when it creates one
   * of our networks. Throws the errors of `read`.
   */
  async save(
    paths: Iterable<string>,
    read: (paths: readonly string[]) => Promise<ReadonlyMap<string, string>>,
  ): Promise<void> {
    const unknown = [...paths].filter((path) => !this.#values.has(path));
    if (unknown.length === 0) return;
    for (const [path, value] of await read(unknown)) this.#values.set(path, value);
    await this.#write();
  }

  /** Deletes the saved values that are not in `wanted`. Those settings have been restored, or another program has taken them over. */
  async keepOnly(wanted: ReadonlyMap<string, string>): Promise<void> {
    const gone = [...this.#values.keys()].filter((path) => !wanted.has(path));
    if (gone.length === 0) return;
    for (const path of gone) this.#values.delete(path);
    await this.#write();
  }

  async #write(): Promise<void> {
    if (this.#values.size === 0) return rm(this.#file, { force: true });
    await writeJsonFile(this.#file, Object.fromEntries(this.#values));
  }
}
