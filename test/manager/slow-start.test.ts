/** Tests a newly elected leader that takes longer to apply its log than a read may wait. */
import assert from 'node:assert/strict';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { ManagerGroup } from './manager-group.ts';

describe('a manager that is slow after its election', () => {
  let group: ManagerGroup;
  beforeEach(() => {
    group = new ManagerGroup();
  });
  afterEach(() => group.stop());

  it('starts the leader’s work once it has applied its log', async () => {
    await group.form(1);
    const [seat] = group.seats;
    group.kill(seat!);
    const manager = await group.start(seat!, { kind: 'restart' });
    // A read waits for the term's first entry, and times out because writing that entry takes too long.
    const stop = manager.raft.onChange(({ role }) => seat!.disk.slow(role === 'leader' ? 12_000 : 0));
    await group.until(() => manager.isLeader(), 'it is elected');
    await group.clock.run(11_000);
    assert.equal(manager.leading(), undefined);
    await group.until(() => manager.leading() !== undefined, 'it leads');
    stop();
    seat!.disk.slow(0);
  });

  it('does not time out as long as it keeps applying entries', async () => {
    await group.form(1);
    const { manager } = group.seats[0]!;
    const { raft } = manager!;
    const read = raft.readBarrier.bind(raft);
    let late = 3;
    let isGettingOn = true;
    raft.readBarrier = async () => {
      if (late === 0) return read();
      late -= 1;
      if (isGettingOn) await manager!.propose([]);
      throw new ShoalError('timeout', 'the log is long');
    };
    await group.wait(manager!.untilCaughtUp());
    assert.equal(late, 0);
    late = 3;
    isGettingOn = false;
    await assert.rejects(group.wait(manager!.untilCaughtUp()), /the log is long/);
    assert.equal(late, 1, 'it is tried once more, in case it had only begun');
  });
});
