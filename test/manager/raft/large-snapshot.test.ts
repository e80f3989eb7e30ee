/** Tests snapshots of a large state, which are created in time slices while the member runs. */
import assert from 'node:assert/strict';
import { realClock } from '../../../cli/runtime.ts';
import { BufferAssembler, runInSlices } from '../../../manager/event-loop/time-slicing.ts';
import type { StateMachine } from '../../../manager/raft/raft-node.ts';
import { loadSnapshot, saveSnapshot } from '../../../manager/raft/snapshot/snapshot.ts';
import { type Clock, silentLog } from '../../../proto/runtime/runtime.ts';
import { SimulatedDisk } from '../../simulation/effects/disk.ts';
import { testSealer } from './log-fixture.ts';
import { Journal, RaftCluster } from './raft-cluster.ts';

/** Returns a clock that advances by a millisecond each time it is read. */
function laborious(clock: Clock): Clock {
  let worked = 0;
  return {
    now: () => clock.now(),
    monotonicMs: () => {
      worked += 1;
      return clock.monotonicMs() + worked;
    },
    after: (delayMs, action) => clock.after(delayMs, action),
  };
}

/** A state machine whose snapshot has one piece per line. The snapshot contains the state from the moment when it began. */
class SlowJournal extends Journal implements StateMachine {
  /** The number of snapshots that were started. */
  begun = 0;

  *#pieces(lines: readonly string[]): Generator<Uint8Array, void> {
    yield Buffer.from('[');
    for (const [at, line] of lines.entries()) {
      yield Buffer.from(`${at === 0 ? '' : ','}${JSON.stringify(line)}`);
    }
    yield Buffer.from(']');
  }

  snapshotPieces(): Iterable<Uint8Array> {
    this.begun += 1;
    return this.#pieces([...this.lines]);
  }
}

describe('large snapshots', () => {
  it('are assembled from their pieces in order, with pauses for other work', async () => {
    const clock = laborious(realClock);
    const pieces = Array.from({ length: 40 }, (_, at) => Buffer.alloc(at * 10_000, at));
    let turns = 0;
    const other = setInterval(() => {
      turns += 1;
    }, 0);
    const gathering = new BufferAssembler(clock, pieces);
    assert.equal(gathering.runOneSlice(), undefined);
    const whole = await gathering.whole();
    clearInterval(other);
    assert.ok(Buffer.concat(pieces).equals(whole));
    assert.ok(turns > 3, 'others had their turn');
    for (const expectedBytes of [1, 700_000, 10_000_000]) {
      const expected = new BufferAssembler(clock, pieces, expectedBytes);
      assert.ok(Buffer.concat(pieces).equals(await expected.whole()), `${expectedBytes} bytes were expected`);
    }
  });

  it('are assembled completely when they need several buffers', async () => {
    const megabyte = 2 ** 20;
    const pieces = [Buffer.of(1), Buffer.alloc(66 * megabyte, 77), Buffer.of(5)];
    const expected = Buffer.concat(pieces);
    for (const expectedBytes of [0, 70 * megabyte]) {
      const whole = await new BufferAssembler(realClock, pieces, expectedBytes).whole();
      assert.ok(expected.equals(whole), `${expectedBytes} bytes were expected`);
    }
  });

  it('are created without a pause when the clock does not advance', () => {
    const steps = [1, 2, 3][Symbol.iterator]();
    let isDone = false;
    const still: Clock = { ...laborious(realClock), monotonicMs: () => 0 };
    runInSlices(still, {
      next: () => {
        const step = steps.next();
        isDone = step.done === true;
        return step;
      },
    });
    assert.ok(isDone);
  });

  it('give the same result whether they are encrypted and decrypted in pieces or all at once', async () => {
    const disk = new SimulatedDisk();
    const confState = { voters: [1], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
    const data = Buffer.alloc(3.5 * 2 ** 20);
    for (let at = 0; at < data.length; at += 4) data.writeUInt32LE(at, at);
    const metadata = { index: 9, term: 2, confState };
    await saveSnapshot(disk, testSealer(), { metadata, data }, laborious(realClock));
    let turns = 0;
    const other = setInterval(() => {
      turns += 1;
    }, 0);
    const loaded = await loadSnapshot(disk, testSealer(2), [metadata], silentLog, laborious(realClock));
    clearInterval(other);
    assert.ok(data.equals(loaded!.data));
    assert.ok(turns > 0, 'others had their turn while it was opened');
  });

  it('contain the state at their start, and a joining member waits for a snapshot that includes its membership', async () => {
    const cluster = new RaftCluster({ snapshotEntries: 40, keepEntries: 5 });
    const slow = (raftId: number) => {
      const journal = new SlowJournal();
      cluster.seat(raftId).journal = journal;
      return { stateMachine: journal, clock: laborious(cluster.clock) };
    };
    const first = slow(1);
    const node = await cluster.start(1, { kind: 'bootstrap', self: cluster.seat(1).member }, first);
    await cluster.until(() => node.status().role === 'leader', 'it leads');
    for (let number = 0; number < 200; number += 1) await cluster.wait(cluster.propose(1, `line ${number}`));
    const members = node.status().members;
    await cluster.start(2, { kind: 'join', self: cluster.seat(2).member, members });
    await cluster.wait(node.addMember(cluster.seat(2).member));
    const joined = cluster.node(2);
    for (let number = 200; number < 300; number += 1)
      await cluster.wait(cluster.propose(1, `line ${number}`));
    await cluster.until(() => joined.status().role === 'follower', 'it votes');
    await cluster.wait(joined.readBarrier());
    const expected = Array.from({ length: 300 }, (_, number) => `line ${number}`);
    assert.deepEqual(cluster.seat(2).journal.lines, expected);
    for (const raftId of [1, 2]) cluster.kill(raftId);
    await cluster.restart(1);
    await cluster.restart(2);
    await cluster.until(() => cluster.leader() !== undefined, 'one leads');
    await cluster.wait(cluster.node(2).readBarrier());
    assert.deepEqual(cluster.seat(2).journal.lines, expected);
    await cluster.stop();
  });

  it('are created only once for a joining member, however many entries are appended meanwhile', async () => {
    const cluster = new RaftCluster({ snapshotEntries: 10_000, keepEntries: 5 });
    const journal = new SlowJournal();
    cluster.seat(1).journal = journal;
    const hurried = laborious(cluster.clock);
    // Each pause takes a millisecond.
    const clock: Clock = { ...hurried, after: (delayMs, action) => hurried.after(delayMs + 1, action) };
    const member = { stateMachine: journal, clock };
    const node = await cluster.start(1, { kind: 'bootstrap', self: cluster.seat(1).member }, member);
    await cluster.until(() => node.status().role === 'leader', 'it leads');
    for (let number = 0; number < 1_000; number += 1)
      await cluster.wait(cluster.propose(1, `line ${number}`));
    await cluster.start(2, { kind: 'join', self: cluster.seat(2).member, members: node.status().members });
    await cluster.wait(node.addMember(cluster.seat(2).member));
    for (let number = 0; number < 100; number += 1) await cluster.wait(cluster.propose(1, `line ${number}`));
    await cluster.until(() => cluster.node(2).status().role === 'follower', 'it votes');
    assert.ok(journal.begun <= 2, `${journal.begun} were begun`);
    await cluster.stop();
  });
});
