/**
 * Verifies a backup by restoring it in memory. The backup's state is loaded and checked, and then starts a one-member Raft group with an in-memory log.
 * The member becomes the leader, stops, and restarts from its log. In: an opened backup. Out: its contents and faults. No disk, network or cluster is
 * used.
 */

import { retryOnConflict } from '../proto/api/conflict-retry.ts';
import type { Backup } from '../proto/backup/backup-file.ts';
import { messageOf } from '../proto/runtime/errors.ts';
import type { Runtime } from '../proto/runtime/runtime.ts';
import { type ConsistencyReport, checkConsistency } from './backup/consistency-check.ts';
import { planRestore } from './backup/restore.ts';
import { Manager, type ManagerOptions, newRaftId } from './manager.ts';
import { isMigrated, upgradeStep } from './migrations/upgrade-step.ts';
import { kinds } from './model/tables.ts';
import { createKeyFile, openKeyFile } from './raft/log/key-file.ts';
import { MemoryDisk } from './raft/log/memory-disk.ts';
import type { RaftStart, RaftTransport } from './raft/raft-node.ts';
import { Store } from './store/store.ts';

export type { ConsistencyReport };

/** Ticks are short, because a single member has no reason to wait before its election. */
const tickMs = 5;

/** Returns a report of the backup's contents. `faults` is empty when the backup is consistent and can be restored. */
export async function verifyBackup(backup: Backup, context: Runtime): Promise<ConsistencyReport> {
  const { clock, random } = context;
  const store = new Store();
  store.restore(backup.facts.index, backup.state);
  // A step that fails is reported by the trial restore below.
  const migrates = () =>
    store.applyEntry(store.index + 1, { now: clock.now(), changes: upgradeStep(store, []) }).ok;
  while (!isMigrated(store)) if (!migrates()) break;
  const found = await checkConsistency(store, clock.now(), random);
  if (!store.cluster()) return found;
  try {
    const fault = await restoreAndRestart(backup, context);
    return fault ? { ...found, faults: [...found.faults, fault] } : found;
  } catch (error) {
    return { ...found, faults: [...found.faults, `it can't be restored: ${messageOf(error)}`] };
  }
}

/** Compares the member's state after the restore with its state after a restart. Returns the difference, or undefined if they match. */
async function restoreAndRestart(
  backup: Backup,
  { clock, random, log }: Runtime,
): Promise<string | undefined> {
  const now = clock.now();
  const plan = await planRestore(backup, { now, random, availability: 'drain', awaitNodesMs: 3_600_000 });
  const disk = new MemoryDisk();
  const dataKeys = await createKeyFile(disk, random, plan.unlockKey);
  let failure: unknown;
  const common = {
    nodeId: plan.nodeId,
    disk,
    transport: noTransport,
    clock,
    random,
    log,
    onFailure: (error) => {
      failure = error;
    },
    sealedUnder: plan.unlockKey,
    decide: () => ({ reconcilers: [], finish: (_view, changes) => changes }),
    tuning: { tickMs },
  } satisfies Partial<ManagerOptions>;
  const start: RaftStart = {
    kind: 'bootstrap',
    self: { raftId: newRaftId(random), nodeId: plan.nodeId, address: 'rehearsal:2377' },
    after: { index: plan.restored.index, term: plan.restored.term, members: plan.restored.formerMembers },
  };
  const first = await Manager.start({
    ...common,
    dataKeys,
    start,
    firstChanges: plan.changes,
    restored: plan.restored,
  });
  let before: Record<string, string>;
  try {
    await first.raft.readBarrier();
    await retryOnConflict(() => migrate(first));
    before = contentOf(first.store);
  } finally {
    await first.stop({ orderly: false });
  }
  const again = await Manager.start({
    ...common,
    dataKeys: await openKeyFile(disk, plan.unlockKey),
    start: { kind: 'restart' },
  });
  await again.readBarrier();
  const after = contentOf(again.store);
  await again.stop({ orderly: false });
  if (failure !== undefined) throw failure;
  const different = kinds.filter((kind) => before[kind] !== after[kind]);
  return different.length > 0
    ? `after a restart the restored manager has different objects: ${different.join(', ')}`
    : undefined;
}

/** Migrates an older release's state to this release. The leader would migrate it too, but would only log a failure. */
async function migrate(manager: Manager): Promise<void> {
  for (;;) {
    const changes = upgradeStep(manager.store, []);
    if (changes.length === 0) return;
    await manager.propose(changes);
  }
}

/** Returns the objects of each kind as text. Nodes are represented only by their ids, because the leader updates their status. */
function contentOf(store: Store): Record<string, string> {
  return Object.fromEntries(
    kinds.map((kind) => [
      kind,
      JSON.stringify(kind === 'node' ? store.list('node').map(({ ID }) => ID) : store.list(kind)),
    ]),
  );
}

const noTransport: RaftTransport = {
  send: () => {},
  setMembers: () => {},
  forwardProposal: () => Promise.reject(new Error('there are no other managers while a backup is verified')),
  forwardReadIndex: () => Promise.reject(new Error('there are no other managers while a backup is verified')),
};
