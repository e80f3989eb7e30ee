/** A single manager on a simulated disk, in virtual time. It writes a snapshot every 40 entries. */
import assert from 'node:assert/strict';
import { Manager, type ManagerOptions } from '../../../manager/manager.ts';
import { newMeta } from '../../../manager/model/change.ts';
import { latestFeatureVersion } from '../../../manager/model/feature-version.ts';
import { createKeyFile, openKeyFile } from '../../../manager/raft/log/key-file.ts';
import type { RaftStart } from '../../../manager/raft/raft-node.ts';
import { type ConfigId, type NodeId, newId } from '../../../proto/objects/ids.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { SimulatedDisk } from '../../simulation/effects/disk.ts';
import { seededRandom } from '../../simulation/effects/random.ts';

export const nodeId = 'node000000000000000000001' as NodeId;

/** Turns off the leader's decisions, so that it changes only the cluster and the nodes. */
export const decideNothing: NonNullable<ManagerOptions['decide']> = () => ({
  reconcilers: [],
  finish: (_view, changes) => changes,
});

export class Bed {
  readonly clock = new VirtualClock();
  readonly disk = new SimulatedDisk({ clock: this.clock, flushMs: 0.3 });
  manager!: Manager;
  readonly #ids = seededRandom(100);
  #starts = 0;

  async start(start: RaftStart, options: Partial<ManagerOptions> = {}): Promise<Manager> {
    await this.open(start, options);
    await this.clock.runUntil(() => this.manager.isLeader(), 10_000, 'it leads');
    await this.clock.runFor(this.manager.readBarrier(), 10_000);
    return this.manager;
  }

  /** Starts the manager, and doesn't wait until it leads. */
  async open(start: RaftStart, options: Partial<ManagerOptions> = {}): Promise<void> {
    this.#starts += 1;
    const alone = () => Promise.reject(new Error('there is nobody else'));
    const starting = Manager.start({
      nodeId,
      start,
      disk: this.disk,
      dataKeys: await this.clock.runFor(
        start.kind === 'bootstrap' ? createKeyFile(this.disk, this.#ids) : openKeyFile(this.disk),
        1_000,
      ),
      transport: {
        setMembers() {},
        isConnected: () => false,
        send() {},
        forwardProposal: alone,
        forwardReadIndex: alone,
      },
      clock: this.clock,
      random: seededRandom(this.#starts),
      log: silentLog,
      tuning: { snapshotEntries: 40, keepEntries: 10 },
      onFailure: (error) => assert.fail(String(error)),
      ...options,
    });
    this.manager = await this.clock.runFor(starting, 10_000);
  }

  async untilUpgraded(): Promise<void> {
    const isLatest = () => this.manager.store.cluster()?.FeatureVersion === latestFeatureVersion;
    await this.clock.runUntil(isLatest, 10_000, 'the latest feature version');
  }

  kill(): void {
    this.manager.stop({ orderly: false }).catch(() => {});
    this.disk.crash();
  }

  async create(Name: string): Promise<void> {
    const object = {
      ...newMeta(newId<ConfigId>(this.#ids)),
      Spec: { Name, Labels: {}, Data: 'eA==' },
    };
    await this.clock.runFor(this.manager.propose([{ op: 'create', kind: 'config', object }]), 10_000);
  }
}
