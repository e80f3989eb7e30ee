/**
 * The last desired state of the data plane, kept on disk: a restarted agent uses it until a manager answers.
 * In: each state. Out: the file, written after a delay, because writing a large state would delay the change
 * that it contains. It is not flushed, which would delay the Raft log's flushes on a manager.
 */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { messageOf } from '../../proto/runtime/errors.ts';
import { readRebuildableJsonFile, writeJsonFile } from '../../proto/runtime/json-file.ts';
import type { Clock, Log, Timer } from '../../proto/runtime/runtime.ts';
import type { DesiredDataPlane, DesiredService, PublishedPort } from './desired-state.ts';

const gatherMs = 500;

/** After a downgrade, an agent of 0.2.0 would open everything in `ports` on all addresses. */
interface StoredState extends DesiredDataPlane {
  readonly services: readonly (DesiredService & { readonly boundPorts?: readonly PublishedPort[] })[];
}

function toStored(state: DesiredDataPlane): StoredState {
  const services = state.services.map((service) => {
    const boundPorts = service.ports.filter(({ address }) => address !== undefined);
    if (boundPorts.length === 0) return service;
    return { ...service, ports: service.ports.filter(({ address }) => address === undefined), boundPorts };
  });
  return { ...state, services };
}

function fromStored(state: StoredState): DesiredDataPlane {
  const services = state.services.map(({ boundPorts, ...service }) =>
    boundPorts ? { ...service, ports: [...service.ports, ...boundPorts] } : service,
  );
  return { ...state, services };
}

export interface StateFileOptions {
  /** The directory of network.json: <data-dir>/agent. */
  readonly folder: string;
  readonly clock: Clock;
  readonly log: Log;
}

export class StateFile {
  readonly #options: StateFileOptions;
  #latest: DesiredDataPlane | undefined;
  #writtenRevision = '';
  #timer: Timer | undefined;
  #writing: Promise<void> = Promise.resolve();
  #problem: string | undefined;

  constructor(options: StateFileOptions) {
    this.#options = options;
  }

  /** Why the newest state could not be written, in words; the next state is a retry. */
  get problem(): string | undefined {
    return this.#problem;
  }

  /** The saved state; undefined when there is none or it can't be read, which is logged. */
  async read(): Promise<DesiredDataPlane | undefined> {
    const consequence = 'the networks are set up when a manager answers';
    const stored = await readRebuildableJsonFile<StoredState>(this.#file, this.#options.log, consequence);
    return stored && fromStored(stored);
  }

  /** Saves `desired` after a short delay. */
  keep(desired: DesiredDataPlane): void {
    this.#latest = desired;
    if (desired.revision === this.#writtenRevision) return;
    this.#timer ??= this.#options.clock.after(gatherMs, () => void this.flush());
  }

  /** Resolves when the newest state is on disk or writing it failed; never rejects. */
  flush(): Promise<void> {
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#writing = this.#writing.then(() => this.#write());
    return this.#writing;
  }

  /** Deletes the file. */
  async forget(): Promise<void> {
    this.#latest = undefined;
    await this.flush();
    await rm(this.#file, { force: true });
  }

  get #file(): string {
    return join(this.#options.folder, 'network.json');
  }

  async #write(): Promise<void> {
    const state = this.#latest;
    if (state === undefined || state.revision === this.#writtenRevision) return;
    try {
      await writeJsonFile(this.#file, toStored(state), { flush: false });
      this.#writtenRevision = state.revision;
      this.#problem = undefined;
    } catch (error) {
      this.#problem = `the state of the networks can't be saved: ${messageOf(error)}`;
    }
  }
}
