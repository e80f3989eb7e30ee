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

describe('raft while a write is in progress', () => {
  it('keeps entries in memory until the write of their current version is durable', () => {
    // Member 2 is writing an entry from leader 1 in term 2. Meanwhile it receives another entry from leader 3 in term 3, and the first entry again
    // from leader 1 in term 4.
    const group = new Group(3, plain);
    const follower = group.get(2);
    const entry = (term: number): Entry => ({ term, index: 2, type: 'normal', data: noBytes });
    const receive = (term: number, from: number, entries: Entry[]) =>
      follower.core.step({ type: 'MsgApp', from, to: 2, term, logTerm: 1, index: 1, entries });
    receive(2, 1, [entry(2)]);
    const first = follower.core.ready();
    receive(3, 3, [entry(3)]);
    receive(4, 1, [entry(2)]);
    follower.write(first.hardState, first.entries, first.snapshot);
    follower.core.advance();
    assert.deepEqual(group.process(follower).entries, [entry(2)], 'the earlier write does not count');
    follower.core.step({ type: 'MsgHeartbeat', from: 1, to: 2, term: 4, commit: 2 });
    group.process(follower);
    assert.deepEqual([follower.storage.term(2), follower.applied], [2, 2]);
  });
});
