/**
 * Takes intruders off the overlay networks. In: the desired state, and the engine's containers. Out: disconnected containers, and a problem that names
 * them. An intruder has an address that the managers did not give it, from `--ip` on the engine's socket or from a bridge with free addresses.
 *
 * Disconnecting also frees the address for a task of this node. It leaves no trace in the engine, so the intruders are recorded on disk.
 */
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { readRebuildableJsonFile, writeJsonFile } from '../../../proto/runtime/json-file.ts';
import type { ClockAndLog, Timer } from '../../../proto/runtime/runtime.ts';
import { SharedRequest } from '../../../proto/runtime/shared-request.ts';
import type { Engine } from '../../engine/engine.ts';
import { type DesiredDataPlane, emptyDataPlane } from '../desired-state.ts';
import { findIntruders, type Intruder, intruderMessage, stillDisconnected } from './intruder-plan.ts';

/** Events within this time share one listing of the containers. */
const gatherMs = 300;
/** The period for retries, and for a connection that the engine lists only some time after its event. */
const periodMs = 10_000;

export interface IntrudersOptions extends ClockAndLog {
  readonly engine: Pick<Engine, 'connectedContainers' | 'disconnect'>;
  /** The directory of the record: <data-dir>/agent. */
  readonly folder: string;
  /** Returns the addresses of this node's standalone containers, or undefined while they are unknown. */
  readonly assigned: () => ReadonlySet<string> | undefined;
  readonly onDisconnected: (intruder: Intruder, desired: DesiredDataPlane) => void;
  /** Called when `problem` has changed. */
  readonly onChange: () => void;
}

export class Intruders {
  readonly #options: IntrudersOptions;
  readonly #file: string;
  readonly #checks = new SharedRequest(() => this.#check());
  #desired = emptyDataPlane;
  #recorded: readonly Intruder[] = [];
  #timer: Timer | undefined;
  #isGathering = false;
  #isStopped = false;

  constructor(options: IntrudersOptions) {
    this.#options = options;
    this.#file = join(options.folder, 'intruders.json');
  }

  get problem(): string | undefined {
    return intruderMessage(this.#recorded);
  }

  async restore(desired: DesiredDataPlane): Promise<void> {
    const consequence = 'containers that were disconnected from a network are no longer reported';
    this.#recorded =
      (await readRebuildableJsonFile<Intruder[]>(this.#file, this.#options.log, consequence)) ?? [];
    this.#desired = desired;
    this.checkSoon();
  }

  follow(desired: DesiredDataPlane): void {
    if (desired.networks !== this.#desired.networks) this.checkSoon();
    this.#desired = desired;
  }

  /** To be called when containers may have been connected or removed. */
  checkSoon(): void {
    if (!this.#isGathering) this.#schedule(gatherMs);
    this.#isGathering = true;
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  /** To be called when the node leaves. */
  forget(): Promise<void> {
    return rm(this.#file, { force: true });
  }

  #schedule(waitMs: number): void {
    if (this.#isStopped) return;
    this.#timer?.cancel();
    this.#timer = this.#options.clock.after(waitMs, () => {
      this.#isGathering = false;
      this.#schedule(periodMs);
      this.#checks.get().catch((error: unknown) => {
        this.#options.log.debug(
          { reason: messageOf(error) },
          'the addresses of containers could not be checked',
        );
      });
    });
  }

  async #check(): Promise<void> {
    const { engine, assigned, onChange } = this.#options;
    if (this.#desired.networks.length === 0 && this.#recorded.length === 0) return;
    // A standalone container may be created or removed during the listing, so its address counts if it was assigned before or after.
    const before = assigned();
    const containers = (await engine.connectedContainers?.()) ?? [];
    if (this.#isStopped) return;
    const found = findIntruders(
      containers,
      this.#desired.networks,
      before && new Set([...before, ...(assigned() ?? [])]),
    );
    const earlier = stillDisconnected(this.#recorded, containers);
    if (found.length === 0 && earlier.length === this.#recorded.length) return;
    this.#recorded = [
      ...earlier,
      ...(await Promise.all(found.map((intruder) => this.#disconnect(intruder)))),
    ];
    onChange();
    await writeJsonFile(this.#file, this.#recorded);
  }

  async #disconnect(intruder: Intruder): Promise<Intruder> {
    const { engine, log, onDisconnected } = this.#options;
    const fields = { container: intruder.name, network: intruder.networkName, addresses: intruder.addresses };
    try {
      await engine.disconnect?.(intruder.containerId, intruder.engineNetworkId);
    } catch (error) {
      log.warn(
        { ...fields, reason: messageOf(error) },
        'cannot disconnect a container whose address the managers did not assign',
      );
      return intruder;
    }
    log.warn(fields, 'disconnected a container whose address the managers did not assign');
    onDisconnected(intruder, this.#desired);
    return { ...intruder, isDisconnected: true };
  }
}
