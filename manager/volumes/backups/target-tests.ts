/**
 * Tests whether the nodes share the directory that is the backup target. In: the target, and the nodes' answers. Out: the faults, stored in the
 * cluster's object. The leader has a timer only while the target is a directory and the cluster has several nodes.
 */
import { isDeepStrictEqual } from 'node:util';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Timer } from '../../../proto/runtime/runtime.ts';
import { targetDirectories } from '../../../proto/volumes/target-directories.ts';
import type { Commit, StoreEvent } from '../../model/store-event.ts';
import { sharedDirectoryOf, storedFaults, targetFaults } from '../../model/volumes/backup-target.ts';
import type { OperationContext } from '../operations/operation-run.ts';

/** Nodes that have just joined or returned get this time to open their streams. */
const afterChangeMs = 3_000;
/** A repaired mount soon ends its problem. */
const withFaultsMs = 30_000;
const withoutFaultsMs = 600_000;

type Context = Pick<OperationContext, 'store' | 'propose' | 'hosts' | 'clock' | 'log'>;

export class TargetTests {
  readonly #context: Context;
  #timer: Timer | undefined;
  /** Counts the reasons for a new test. The result of a test that began before the last reason is outdated. */
  #round = 0;

  constructor(context: Context) {
    this.#context = context;
  }

  start(): void {
    this.#testAfter(afterChangeMs);
  }

  onCommit(commit: Commit): void {
    if (commit.kind !== 'changed' || commit.events.some(mayChangeResult)) this.start();
  }

  stop(): void {
    this.#timer?.cancel();
    this.#round += 1;
  }

  #testAfter(waitMs: number): void {
    const { store, clock } = this.#context;
    this.stop();
    const path = sharedDirectoryOf(store);
    if (path !== undefined) this.#timer = clock.after(waitMs, () => void this.#test(path));
  }

  async #test(Path: string): Promise<void> {
    const { store, propose, hosts, log } = this.#context;
    const round = this.#round;
    const found = await targetDirectories(hosts, store.list('node'), Path);
    if (round !== this.#round) return;
    const Faults = targetFaults(store, found, storedFaults(store));
    this.#testAfter(Faults.length > 0 ? withFaultsMs : withoutFaultsMs);
    if (isDeepStrictEqual(Faults, storedFaults(store))) return;
    const fields = { BackupTarget: { Path, Faults } };
    await propose([{ op: 'merge', kind: 'cluster', id: store.cluster()!.ID, fields }]).catch(
      (error: unknown) =>
        log.debug({ error: messageOf(error) }, 'the test of the backup target is not stored'),
    );
  }
}

function mayChangeResult({ kind, op, object, previous }: StoreEvent): boolean {
  if (kind === 'cluster') return object.Spec !== previous?.Spec;
  if (kind !== 'node') return false;
  return op !== 'update' || object.Spec !== previous?.Spec || object.Status.State !== previous.Status.State;
}
