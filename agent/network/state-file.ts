/**
 * Keeps the data plane's last desired state on disk. A restarted agent uses that state until a manager answers. The file is written after a delay, so
 * that writing a large state doesn't slow down programming it. The file is not flushed, because on a manager that would delay flushes of the Raft log.
 */

import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import pLimit from 'p-limit';
import { messageOf } from '../../proto/runtime/errors.ts';
import { readRebuildableJsonFile, writeJsonFile } from '../../proto/runtime/json-file.ts';
import type { ClockAndLog, Timer } from '../../proto/runtime/runtime.ts';
import { migrateNetworkState } from '../migrations/saved-states.ts';
import type { DesiredDataPlane } from './desired-state.ts';

const gatherMs = 500;

export interface StateFileOptions extends ClockAndLog {
  /** The directory of network.json: <data-dir>/agent. */
  readonly folder: string;
}

export class StateFile {
  readonly #options: StateFileOptions;
  #latest: DesiredDataPlane | undefined;
  #written: DesiredDataPlane | undefined;
  #timer: Timer | undefined;
  readonly #inTurn = pLimit(1);
  #problem: string | undefined;

  constructor(options: StateFileOptions) {
    this.#options = options;
  }

  /** Why the newest state could not be written. The write is retried with the next state. */
  get problem(): string | undefined {
    return this.#problem;
  }

  /** Reads the saved state. Resolves with undefined when the file is missing or unreadable, and logs read errors. */
  read(): Promise<DesiredDataPlane | undefined> {
    const consequence = 'the networks will be set up when a manager answers';
    return readRebuildableJsonFile(this.#file, this.#options.log, consequence, (text) =>
      migrateNetworkState(JSON.parse(text)),
    );
  }

  /** Saves `desired` after a short delay. */
  keep(desired: DesiredDataPlane): void {
    this.#latest = desired;
    if (this.#isWritten(desired)) return;
    this.#timer ??= this.#options.clock.after(gatherMs, () => void this.flush());
  }

  /** Resolves when the newest state is on disk or writing it failed; never rejects. */
  flush(): Promise<void> {
    this.#timer?.cancel();
    this.#timer = undefined;
    return this.#inTurn(() => this.#write());
  }

  async forget(): Promise<void> {
    this.#latest = undefined;
    await this.flush();
    await rm(this.#file, { force: true });
  }

  /** The networks change without a new revision when a peer announces a key or answers at another address. */
  #isWritten({ revision, networks }: DesiredDataPlane): boolean {
    return revision === '' || (revision === this.#written?.revision && networks === this.#written.networks);
  }

  get #file(): string {
    return join(this.#options.folder, 'network.json');
  }

  async #write(): Promise<void> {
    const state = this.#latest;
    if (state === undefined || this.#isWritten(state)) return;
    try {
      await writeJsonFile(this.#file, state, { flush: false });
      this.#written = state;
      this.#problem = undefined;
    } catch (error) {
      this.#problem = `the network state can't be saved: ${messageOf(error)}`;
    }
  }
}
