/**
 * Compares the clocks of the other managers with the leader's every ten seconds, and stores the differences. It runs
 * on the leader only.
 */
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Timer } from '../../proto/runtime/runtime.ts';
import type { ComponentOptions } from '../model/component-options.ts';
import type { Member } from '../raft/raft-node.ts';
import { type ClockReading, changedDifferences, changeOf } from './clock-differences.ts';

const periodMs = 10_000;

export interface ClockReader {
  /** Reads the clock of the manager at `address` (host:port); undefined when that fails. Never rejects. */
  read(address: string): Promise<(ClockReading & { isEstimate?: boolean }) | undefined>;
  /** Closes the connections to all addresses except `addresses`. */
  keepOnly(addresses: readonly string[]): void;
}

export interface ClockMonitorOptions extends ComponentOptions {
  readonly members: () => readonly Member[];
  readonly selfNodeId: string;
  readonly clockReader: ClockReader;
}

export class ClockMonitor {
  readonly #options: ClockMonitorOptions;
  #timer: Timer | undefined;
  #isStopped = false;
  /** The managers whose previous clock reading was only an estimate. */
  #estimated: ReadonlySet<string> = new Set();

  constructor(options: ClockMonitorOptions) {
    this.#options = options;
  }

  start(): void {
    this.#timer = this.#options.clock.after(periodMs, () => {
      void this.#compare()
        .catch((error) =>
          this.#options.log.info(
            { error: messageOf(error) },
            'can’t compare the managers’ clocks; trying again',
          ),
        )
        .finally(() => {
          if (!this.#isStopped) this.start();
        });
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
    this.#options.clockReader.keepOnly([]);
  }

  async #compare(): Promise<void> {
    const { store, selfNodeId, propose, clockReader, log } = this.#options;
    const members = this.#options.members();
    clockReader.keepOnly(members.map(({ address }) => address));
    const readings = new Map<string, ClockReading>();
    const estimated = new Set<string>();
    await Promise.all(
      members.map(async ({ nodeId, address }) => {
        const reading = nodeId === selfNodeId ? undefined : await clockReader.read(address);
        if (!reading) return;
        if (reading.isEstimate) estimated.add(nodeId);
        // An estimate is used only if the previous reading was an estimate too. A manager that was stopped for a long time
        // briefly presents an expired certificate although its clock is right.
        if (!reading.isEstimate || this.#estimated.has(nodeId)) readings.set(nodeId, reading);
      }),
    );
    this.#estimated = estimated;
    const ids = members.map(({ nodeId }) => nodeId);
    const differences = this.#isStopped ? [] : changedDifferences(store, selfNodeId, ids, readings);
    if (differences.length === 0) return;
    await propose(differences.map(changeOf));
    for (const { id, aheadMs } of differences) {
      if (aheadMs === undefined) log.info({ node: id }, 'the clocks of managers no longer differ');
      else log.warn({ node: id, aheadMs }, 'the clock of another manager differs from this manager’s clock');
    }
  }
}
