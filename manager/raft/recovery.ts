/**
 * Prepares a member's start in one of four ways: creating a group, joining a group, resuming from disk, or forcing a new group
 * from disk.
 *
 * In: RaftStart and a disk. Out: the log in memory and on disk, the directory, and a state machine restored from the last
 * snapshot. Throws when files of the log or its snapshots are missing.
 */
import { ShoalError } from '../../proto/runtime/errors.ts';
import { decodeConfChange } from './core/core.ts';
import { nobody } from './core/membership.ts';
import type { ConfState, Entry, HardState, Snapshot } from './core/types.ts';
import type { SnapshotMark } from './log/log-record.ts';
import { headArrival } from './log/sealed-file-reader.ts';
import { damageRecoverySteps } from './log/segment.ts';
import { StableLog } from './log/stable-log.ts';
import { createWal, openWal, type Wal, type WalContents, type WalOptions } from './log/wal.ts';
import {
  buildDirectory,
  changeDirectory,
  type Directory,
  decodeSnapshotData,
  encodeSnapshotData,
  onlyMember,
} from './membership/member-directory.ts';
import { payloadOf, withoutProposal } from './proposals.ts';
import type { Member, RaftStart } from './raft-node.ts';
import type { RaftNodeOptions } from './settings.ts';
import { loadSnapshot, restoreInSlices, saveSnapshot } from './snapshot/snapshot.ts';

type RecoveryOptions = RaftNodeOptions & WalOptions;

/** A member ready to run. */
export interface Recovered {
  readonly self: Member;
  readonly storage: StableLog;
  readonly wal: Wal;
  readonly directory: Directory;
  /** The members as of the snapshot; later changes follow as committed entries of the log. */
  readonly confState: ConfState;
  readonly marks: readonly SnapshotMark[];
}

const firstIndex = 1;
const firstTerm = 1;
const emptyConfState = nobody.configuration;

/**
 * Throws 'failed-precondition' when the disk holds a log and none is expected, or holds none and one is expected
 * (details.reason 'no-log'); 'corrupted' when the log or its snapshots are damaged; 'disk-full'.
 */
export async function recover(options: RecoveryOptions): Promise<Recovered> {
  const { start } = options;
  const opened = await openWal(options);
  switch (start.kind) {
    case 'bootstrap':
    case 'join':
      if (opened !== undefined) {
        await opened.wal.close();
        throw new ShoalError(
          'failed-precondition',
          'this manager already has a Raft log: it is part of a cluster',
        );
      }
      return start.kind === 'bootstrap'
        ? bootstrap(options, start)
        : join(options, start.self, start.members);
    case 'restart':
    case 'force-new-cluster': {
      if (opened === undefined) {
        throw new ShoalError(
          'failed-precondition',
          'this manager has no Raft log to start from: init or join a cluster first',
          { details: { reason: 'no-log' } },
        );
      }
      const restarted = await restart(options, opened.wal, opened.contents);
      return start.kind === 'restart' ? restarted : forceNewGroup(options, restarted, start.self);
    }
  }
}

/** A new group starts with a snapshot, so that joining members always receive the state that existed before the first log entry. */
async function bootstrap(
  options: RecoveryOptions,
  { self, after }: Extract<RaftStart, { kind: 'bootstrap' }>,
): Promise<Recovered> {
  const directory = onlyMember(buildDirectory(after?.members ?? []), self);
  const mark = { index: after?.index ?? firstIndex, term: after?.term ?? firstTerm };
  const confState = { ...emptyConfState, voters: [self.raftId] };
  const snapshot: Snapshot = {
    metadata: { ...mark, confState },
    data: encodeSnapshotData(directory, options.stateMachine.snapshot()),
  };
  const hardState: HardState = { term: mark.term, vote: 0, commit: mark.index };
  await saveSnapshot(options.disk, options.sealer, snapshot, options.clock);
  const wal = await createWal(options, self, { hardState, mark, entries: [] });
  const storage = new StableLog();
  storage.applySnapshot(snapshot);
  storage.setHardState(hardState);
  return { self, storage, wal, directory, confState, marks: [mark] };
}

async function join(options: WalOptions, self: Member, members: readonly Member[]): Promise<Recovered> {
  const wal = await createWal(options, self, { hardState: undefined, mark: undefined, entries: [] });
  return {
    self,
    storage: new StableLog(),
    wal,
    directory: buildDirectory(members),
    confState: emptyConfState,
    marks: [],
  };
}

async function restart(options: RecoveryOptions, wal: Wal, contents: WalContents): Promise<Recovered> {
  const { disk, sealer, log, stateMachine, clock } = options;
  const { self, marks } = contents;
  if (contents.tornBytes > 0) {
    log.warn(
      { tornBytes: contents.tornBytes },
      'the last write to the Raft log is incomplete and was removed',
    );
  }
  let directory = buildDirectory([]);
  const snapshot = await loadSnapshot(disk, sealer, marks, log, clock, async (found, arrivedBytes) => {
    const data = Buffer.from(found.data.buffer, found.data.byteOffset, found.data.length);
    await headArrival(clock, data, arrivedBytes);
    const { state, ...decoded } = decodeSnapshotData(data);
    directory = decoded.directory;
    const headBytes = data.length - state.length;
    const stateBytes = (): number => arrivedBytes() - headBytes;
    await restoreInSlices(clock, stateMachine, found.metadata.index, state, undefined, stateBytes);
  });
  const storage = new StableLog();
  if (snapshot !== undefined) storage.applySnapshot(snapshot);
  const base = storage.lastIndex();
  const first = contents.entries[0];
  if (first !== undefined && first.index > base + 1) throw gap(base, first.index);
  storage.append(contents.entries.filter((entry) => entry.index > base));
  const commit = Math.max(contents.hardState.commit, base);
  if (commit > storage.lastIndex()) throw gap(storage.lastIndex(), commit + 1);
  storage.setHardState({ ...contents.hardState, commit });
  const confState = snapshot?.metadata.confState ?? emptyConfState;
  return { self, storage, wal, directory, confState, marks };
}

function gap(before: number, after: number): ShoalError {
  return new ShoalError(
    'corrupted',
    `the Raft log is damaged: entries ${before + 1} to ${after - 1} are missing. ${damageRecoverySteps}`,
  );
}

/**
 * Makes this member the sole member of a new group, which starts with a snapshot of this member's whole log. Entries that are not
 * known to be committed are included, because some may have been acknowledged.
 */
async function forceNewGroup(options: RecoveryOptions, from: Recovered, self: Member): Promise<Recovered> {
  const { storage, wal } = from;
  const { stateMachine } = options;
  const index = storage.lastIndex();
  const base = storage.firstIndex();
  let directory = from.directory;
  const entries = index < base ? [] : storage.entries(base, index + 1, Number.MAX_SAFE_INTEGER);
  for (const entry of entries) {
    if (entry.type !== 'normal') directory = changeDirectory(directory, decodeConfChange(entry.data));
    else if (entry.data.length > 0) stateMachine.apply(entry.index, payloadOf(entry.data));
  }
  const mark = { index, term: storage.term(index) };
  const confState = { ...emptyConfState, voters: [self.raftId] };
  directory = onlyMember(directory, self);
  const snapshot = {
    metadata: { ...mark, confState },
    data: encodeSnapshotData(directory, stateMachine.snapshot()),
  };
  await saveSnapshot(options.disk, options.sealer, snapshot, options.clock);
  // The term is raised, so that the new group rejects the old group's messages.
  const term = Math.max(storage.initialState().hardState.term, mark.term) + 1;
  const payload = options.entryAfterForce?.();
  const first: Entry[] = payload
    ? [{ type: 'normal', index: index + 1, term, data: withoutProposal(payload) }]
    : [];
  const hardState = { term, vote: 0, commit: index + first.length };
  await wal.append({ hardState, mark, entries: first }, self);
  const alone = new StableLog();
  alone.applySnapshot(snapshot);
  alone.append(first);
  alone.setHardState(hardState);
  return { self, storage: alone, wal, directory, confState, marks: [mark] };
}
