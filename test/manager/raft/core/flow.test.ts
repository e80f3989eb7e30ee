import assert from 'node:assert/strict';
import type { Entry } from '../../../../manager/raft/core/types.ts';
import { Group, plain } from './group.ts';

const noBytes = new Uint8Array(0);

describe('raft flow control for a follower', () => {
  /** Returns a group in which member 1 leads, and members 2 and 3 are up to date. */
  function leading(options = {}): Group {
    const group = new Group(3, { ...plain, maxInflightMessages: 4, ...options });
    group.elect(1);
    group.settle();
    return group;
  }

  it('sends entries without waiting for responses until the window is full, and continues as responses arrive', () => {
    const group = leading();
    for (let i = 0; i < 6; i++) group.propose(1, `${i}`);
    group.flush(1);
    assert.deepEqual(
      group.appends().filter((sent) => sent.startsWith('2')),
      ['2:3-3', '2:4-4', '2:5-5', '2:6-6'],
    );
    assert.equal(group.core(1).status().progress.get(2)!.paused, true);
    group.settle();
    assert.equal(group.texts(2).length, 6);
  });

  it('limits the number of bytes in flight, as well as the number of messages', () => {
    const group = leading({ maxInflightBytes: 1_000, maxInflightMessages: 99 });
    for (let i = 0; i < 6; i++) group.propose(1, 'x'.repeat(400));
    group.flush(1);
    assert.equal(group.appends().filter((sent) => sent.startsWith('2')).length, 3);
    group.settle();
    assert.equal(group.texts(2).length, 6);
  });

  it('limits the size of each message', () => {
    const group = leading({ maxSizePerMessageBytes: 100 });
    group.get(3).crash();
    for (let i = 0; i < 6; i++) group.propose(1, 'x'.repeat(40));
    group.settle();
    const sizes: number[] = [];
    group.loses = (message) => {
      if (message.to === 3 && message.type === 'MsgApp') sizes.push(message.entries!.length);
      return false;
    };
    group.get(3).restart();
    group.tick(2);
    assert.equal(group.texts(3).length, 6);
    assert.ok(sizes.length > 1 && sizes.every((count) => count <= 2), String(sizes));
  });

  it('sends an unreachable member only one probe per heartbeat', () => {
    const group = leading();
    group.get(3).crash();
    group.core(1).reportUnreachable(3);
    for (let i = 0; i < 5; i++) group.propose(1, `${i}`);
    group.flush(1);
    assert.deepEqual(
      group.appends().filter((sent) => sent.startsWith('3')),
      ['3:3-3'],
    );
    group.get(3).restart();
    group.network = [];
    group.tick(2);
    assert.deepEqual(
      [group.texts(3).length, group.core(1).status().progress.get(3)!.state],
      [5, 'replicate'],
    );
  });

  it('tolerates reordered, late and duplicated messages', () => {
    const group = leading();
    for (let i = 0; i < 4; i++) group.propose(1, `${i}`);
    group.flush(1);
    group.network.reverse();
    group.network.push(...group.network);
    group.settle();
    group.tick(3);
    assert.deepEqual(group.texts(2), ['0', '1', '2', '3']);
  });

  it('a follower answers an append below its commit index with that commit index', () => {
    const group = leading();
    for (let i = 0; i < 4; i++) group.propose(1, `${i}`);
    group.settle();
    const { term, commit } = group.core(2).status();
    group.get(2).compact(0);
    group.core(2).step({ type: 'MsgApp', from: 1, to: 2, term, logTerm: 1, index: 1, commit: 2 });
    const [answer] = group.process(group.get(2)).messages;
    assert.deepEqual([answer!.reject, answer!.index], [undefined, commit]);
  });

  it('sends a follower the commit index even when there are no new entries', () => {
    const group = leading();
    group.propose(1, 'x');
    group.loses = ({ to, type, commit }) => to === 2 && type === 'MsgApp' && commit === 3;
    group.settle();
    assert.deepEqual(group.texts(2), []);
    group.heal();
    group.tick(1);
    assert.deepEqual(group.texts(2), ['x'], 'by the heartbeat');
  });
});

describe('raft with asynchronous writes', () => {
  const options = { ...plain, asyncStorageWrites: true };

  it('keeps entries in memory until the write of their current version is durable', () => {
    // Three writes are still in progress on member 2. It received entries from leader 1 in term 2, other entries from leader 3 in term 3, and the first
    // entries again from leader 1 in term 4.
    const group = new Group(3, options);
    const follower = group.get(2);
    const entry = (term: number): Entry => ({ term, index: 2, type: 'normal', data: noBytes });
    for (const [term, from, of] of [
      [2, 1, 2],
      [3, 3, 3],
      [4, 1, 2],
    ] as const) {
      const entries = [entry(of)];
      follower.core.step({ type: 'MsgApp', from, to: 2, term, logTerm: 1, index: 1, entries });
      group.process(follower);
    }
    group.work(follower, 'append');
    group.work(follower, 'append');
    assert.equal(follower.storage.term(2), 3, 'on the disk stands what is not meant to stay');
    const heartbeat = { type: 'MsgHeartbeat', from: 1, to: 2, term: 4, commit: 2 } as const;
    follower.core.step(heartbeat);
    assert.equal(group.process(follower).committedEntries.length, 0, 'nothing is applied from there');
    while (group.work(follower, 'append')) group.process(follower);
    while (group.work(follower, 'apply')) group.process(follower);
    assert.deepEqual([follower.storage.term(2), follower.applied], [2, 2]);
  });

  it('keeps sending new entries without waiting for the disk', () => {
    const group = new Group(3, options);
    group.elect(1);
    for (let i = 0; i < 3; i++) {
      group.propose(1, `${i}`);
      group.process(group.get(1));
    }
    assert.equal(group.get(1).appendWork.length, 3);
    assert.deepEqual(
      group.appends().filter((sent) => sent.startsWith('2')),
      ['2:3-3', '2:4-4', '2:5-5'],
    );
    group.settle();
    assert.deepEqual(group.texts(1), ['0', '1', '2']);
    assert.throws(() => group.core(1).advance(), { code: 'internal' });
  });
});
