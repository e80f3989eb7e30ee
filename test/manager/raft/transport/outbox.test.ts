/** Tests which messages are sent at once, and which appends are delayed. */
import assert from 'node:assert/strict';
import type { CoreStatus, MemberId, Message, ProgressStatus } from '../../../../manager/raft/core/types.ts';
import { Outbox } from '../../../../manager/raft/transport/outbox.ts';
import { PreferredQuorum } from '../../../../manager/raft/transport/preferred-quorum.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';
import { entry } from '../log-fixture.ts';

const head = { from: 1, term: 1 };
const notice = (to: number, commit: number): Message => ({
  ...head,
  type: 'MsgApp',
  to,
  index: 5,
  entries: [],
  commit,
});
const append = (to: number, commit: number, index = 6): Message => ({
  ...notice(to, commit),
  index: index - 1,
  entries: [entry(index)],
});
const beat = (to: number): Message => ({ ...head, type: 'MsgHeartbeat', to, commit: 3 });

/** Returns the status of a group that member 1 leads. `matches` has the last matching log index of each other member. */
function groupOf(matches: Readonly<Record<MemberId, number>>, changes: Partial<CoreStatus> = {}): CoreStatus {
  const known = {
    next: 0,
    state: 'replicate',
    pendingSnapshot: 0,
    recentActive: true,
    paused: false,
  } as const;
  const progress = Object.entries(matches).map(([member, match]): [MemberId, ProgressStatus] => [
    Number(member),
    { ...known, match, inflight: 0, inflightFull: false, isLearner: false },
  ]);
  return {
    ...{ id: 1, term: 1, vote: 1, commit: 5, applied: 5, lead: 1, role: 'leader', leadTransferee: 0 },
    configuration: {
      voters: [1, ...progress.map(([member]) => member)],
      votersOutgoing: [],
      learners: [],
      learnersNext: [],
      autoLeave: false,
    },
    progress: new Map(progress),
    ...changes,
  };
}

describe('raft: the outbox', () => {
  let clock: VirtualClock;
  let sent: string[];
  let isAwaited: boolean;
  let group: CoreStatus;
  let outbox: Outbox;

  beforeEach(() => {
    clock = new VirtualClock();
    sent = [];
    isAwaited = false;
    group = groupOf({ 2: 5, 3: 5 });
    outbox = new Outbox({
      clock,
      status: () => group,
      isAwaited: () => isAwaited,
      send: (to, messages) => {
        const what = messages.map(
          ({ type, commit = '', entries = [] }) => `${type} ${entries.length}/${commit}`,
        );
        sent.push(`${clock.monotonicMs()}: ${to}: ${what.join(', ')}`);
      },
    });
  });

  it('sends only the last of several heartbeats, but never drops a heartbeat that confirms a read', () => {
    const delivered: Message[] = [];
    const send = (_to: MemberId, messages: readonly Message[]) => delivered.push(...messages);
    const needed = [{ ...beat(2), commit: 4 }, { ...beat(2), context: Buffer.from('read') }, beat(2)];
    new Outbox({ clock, send, isAwaited: () => false, status: () => group }).send([beat(2), ...needed]);
    assert.deepEqual(delivered, needed);
  });

  it('sends all messages for one member immediately, together and in order', () => {
    outbox.send([append(2, 4), append(3, 4), beat(2)]);
    assert.deepEqual(sent, ['0: 2: MsgApp 1/4, MsgHeartbeat 0/3', '0: 3: MsgApp 1/4']);
  });

  it('delays an append without entries by three milliseconds', async () => {
    outbox.send([notice(2, 5), notice(3, 5)]);
    await clock.run(2.9);
    assert.deepEqual(sent, []);
    await clock.run(10);
    assert.deepEqual(sent, ['3: 2: MsgApp 0/5', '3: 3: MsgApp 0/5']);
  });

  it('drops an append without entries when a newer one follows', async () => {
    outbox.send([notice(2, 5), notice(3, 5)]);
    await clock.run(1);
    outbox.send([append(2, 5)]);
    outbox.send([notice(3, 6)]);
    await clock.run(10);
    assert.deepEqual(sent, ['1: 2: MsgApp 1/5', '3: 3: MsgApp 0/6']);
  });

  it('holds each empty append for the full delay, regardless of earlier messages', async () => {
    outbox.send([notice(2, 5)]);
    await clock.run(2);
    outbox.send([append(2, 5)]);
    outbox.send([notice(2, 6)]);
    await clock.run(10);
    assert.deepEqual(sent, ['2: 2: MsgApp 1/5', '5: 2: MsgApp 0/6']);
  });

  it('never delays a message that another member is waiting for', () => {
    outbox.send([notice(2, 5)]);
    isAwaited = true;
    outbox.send([notice(2, 6), notice(3, 6)]);
    assert.deepEqual(sent, ['0: 2: MsgApp 0/6', '0: 3: MsgApp 0/6']);
  });

  it('sends delayed messages when it stops', async () => {
    outbox.send([notice(2, 5)]);
    outbox.flush();
    outbox.flush();
    await clock.run(10);
    assert.deepEqual(sent, ['0: 2: MsgApp 0/5']);
  });

  it('sends new entries to a majority at once, and to the other members in batches', async () => {
    for (let index = 6; index < 30; index += 1) {
      outbox.send([append(2, index - 1, index), append(3, index - 1, index)], index);
      await clock.run(1);
      group = groupOf({ 2: index, 3: 5 }, { commit: index });
    }
    assert.deepEqual(sent.slice(0, 3), ['0: 2: MsgApp 1/5', '1: 2: MsgApp 1/6', '2: 2: MsgApp 1/7']);
    const late = sent.filter((line) => line.includes(' 3: '));
    assert.equal(late.length, 1);
    assert.ok(late[0]!.startsWith('21: 3: MsgApp 1/5, MsgApp 1/6,'), late[0]);
    assert.equal(late[0]!.split(',').length, 21);
  });

  it('sends to all members when the preferred majority does not respond, and prefers other voters from then on', async () => {
    outbox.send([append(2, 5), append(3, 5)], 6);
    await clock.run(10);
    assert.deepEqual(sent, ['0: 2: MsgApp 1/5', '6: 3: MsgApp 1/5']);
    group = groupOf({ 2: 5, 3: 6 }, { commit: 6 });
    outbox.send([append(2, 6, 7), append(3, 6, 7)], 7);
    assert.deepEqual(sent.slice(2), ['10: 3: MsgApp 1/6']);
  });

  it('prefers voters that respond faster, if the difference is large enough', async () => {
    const answerMs: Record<MemberId, number> = { 2: 2, 3: 1.6 };
    let asked: MemberId[] = [];
    outbox = new Outbox({
      clock,
      status: () => group,
      isAwaited: () => false,
      send: (to, messages) => {
        asked.push(to);
        const { index = 0, entries = [] } = messages.at(-1)!;
        const answer: Message = {
          ...head,
          type: 'MsgAppResp',
          to: 1,
          from: to,
          index: index + entries.length,
        };
        clock.after(answerMs[to]!, () => outbox.heard(answer));
      },
    });
    let index = 5;
    const firstAfter = async (puts: number): Promise<readonly MemberId[]> => {
      for (const end = index + puts; index < end;) {
        index += 1;
        asked = [];
        outbox.send([append(2, index - 1, index), append(3, index - 1, index)], index);
        if (index === end) return asked;
        await clock.run(2.5);
        group = groupOf({ 2: index, 3: index }, { commit: index });
      }
      return [];
    };
    assert.deepEqual(await firstAfter(200), [2]);
    answerMs[3] = 0.5;
    assert.deepEqual(await firstAfter(200), [3]);
  });

  it('never delays messages to a member that is also missing older entries', () => {
    outbox.send([append(2, 5, 6), append(3, 5, 4)], 6);
    assert.deepEqual(sent, ['0: 2: MsgApp 1/5', '0: 3: MsgApp 1/5']);
  });

  it('sends delayed messages before any later message to the same member', () => {
    outbox.send([append(2, 5), append(3, 5)], 6);
    outbox.send([notice(3, 6)]);
    outbox.send([beat(3)]);
    assert.deepEqual(sent, ['0: 2: MsgApp 1/5', '0: 3: MsgApp 1/5, MsgApp 0/6, MsgHeartbeat 0/3']);
  });

  it('delays no more than 64 kB of messages', () => {
    const large = { ...append(3, 5), entries: [{ ...entry(6), data: Buffer.alloc(2 ** 16) }] };
    outbox.send([append(2, 5), large], 6);
    assert.deepEqual(sent, ['0: 3: MsgApp 1/5', '0: 2: MsgApp 1/5']);
  });
});

describe('raft: voters whose appends may be delayed', () => {
  const waiting = (group: CoreStatus, asked = new PreferredQuorum()) => [...asked.deferrable(group)];
  const three = { 2: 5, 3: 5 };
  const probing = groupOf(three).progress;

  it('are the voters that a majority does not need', () => {
    assert.deepEqual(waiting(groupOf({ 2: 5 })), []);
    assert.deepEqual(waiting(groupOf(three)), [3]);
    assert.deepEqual(waiting(groupOf({ 2: 5, 3: 5, 4: 5 })), [4]);
    assert.deepEqual(waiting(groupOf({ 2: 5, 3: 5, 4: 5, 5: 5 })), [4, 5]);
  });

  it('no voter’s appends are delayed while the membership or the leader changes, or while a voter lags behind', () => {
    const { configuration } = groupOf(three);
    assert.deepEqual(waiting(groupOf(three, { leadTransferee: 3 })), []);
    const joint = { ...configuration, votersOutgoing: [1, 2] };
    assert.deepEqual(waiting(groupOf(three, { configuration: joint })), []);
    const withoutLeader = { ...configuration, voters: [2, 3] };
    assert.deepEqual(waiting(groupOf(three, { configuration: withoutLeader })), []);
    const progress = new Map(probing).set(2, { ...probing.get(2)!, state: 'probe' });
    assert.deepEqual(waiting(groupOf(three, { progress })), []);
  });

  it('a voter’s appends are delayed when it does not respond in time, and are sent at once again when it is fast again', () => {
    const asked = new PreferredQuorum();
    for (const member of [2, 3]) asked.responded(member, member);
    asked.overdue(groupOf(three), 6);
    assert.deepEqual(waiting(groupOf(three), asked), [2]);
    for (let count = 0; count < 100; count += 1) asked.responded(2, 1);
    assert.deepEqual(waiting(groupOf(three), asked), [3]);
  });

  it('are the voters that respond more slowly', () => {
    const asked = new PreferredQuorum();
    const four = groupOf({ 2: 5, 3: 5, 4: 5, 5: 5 });
    for (const [member, answerMs] of [5, 0.4, 3, 0.3].entries()) asked.responded(member + 2, answerMs);
    assert.deepEqual(waiting(four, asked), [4, 2]);
  });

  it('are the voters that missed a response deadline, with the most recent miss first', () => {
    const asked = new PreferredQuorum();
    asked.overdue(groupOf(three), 6);
    assert.deepEqual(waiting(groupOf(three), asked), [2]);
    asked.overdue(groupOf({ 2: 6, 3: 5 }), 6);
    assert.deepEqual(waiting(groupOf(three), asked), [3]);
    // This time the leader's own disk was slow, so no voter is marked as slow.
    asked.overdue(groupOf({ 2: 6, 3: 5 }), 6);
    assert.deepEqual(waiting(groupOf(three), asked), [3]);
  });
});
