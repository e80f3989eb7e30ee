/** Tests which managers' certificates are heard although the receiver doesn't know them as members. */
import assert from 'node:assert/strict';
import { removal } from '../../../../manager/api/docker/nodes.ts';
import { encodeMessages } from '../../../../manager/raft/transport/message-codec.ts';
import type { NodeIdentity } from '../../../../proto/rpc/grpc.ts';
import { waitFor } from '../../../agent/wait.ts';
import { boundMs, ManagersOnPorts, type Seat } from '../../managers-on-ports.ts';
import { linkTo } from '../link-client.ts';

const statusOf = ({ server }: Seat) => server!.manager.raft.status();

async function assertRefused(identity: NodeIdentity, receiver: Seat): Promise<void> {
  const { link, heard } = linkTo(receiver.address, identity);
  const { raftId: to, term } = statusOf(receiver);
  link.write(encodeMessages([{ type: 'MsgHeartbeat', from: 4711, to, term: term + 100, commit: 0 }]));
  const { kind } = await heard;
  link.destroy();
  assert.equal(kind, 'refusal');
  assert.ok(statusOf(receiver).term < term + 100);
}

describe('a manager’s certificate that is not in the Raft group', function () {
  this.timeout(60_000);
  let managers: ManagersOnPorts;
  let first: Seat;
  let second: Seat;

  beforeEach(async () => {
    managers = await ManagersOnPorts.form(2);
    first = managers.seats[0]!;
    second = managers.seats[1]!;
  });
  afterEach(() => managers.close());

  it('is refused by the leader and its followers, also without a record of its node', async () => {
    const identity = await managers.certificate('stranger', 'manager');
    for (const receiver of [first, second]) await assertRefused(identity, receiver);
  });

  it('is refused without a leader once its node has withdrawn or was removed', async () => {
    const withdrawn = await managers.node('manager');
    const removed = await managers.node('manager');
    await managers.channel(first.address, withdrawn.identity).call('Joining', 'Withdraw', {});
    const { manager } = managers.leader();
    await manager.propose(
      removal(manager.store, manager.store.get('node', removed.nodeId)!, true, 0, () => assert.fail()),
    );
    await second.server!.manager.readBarrier();
    await managers.stop(first);
    await waitFor(() => statusOf(second).leader === undefined, boundMs, 'there is no leader');
    for (const { identity } of [withdrawn, removed]) {
      await assertRefused(identity, second);
      await assert.rejects(managers.channel(second.address, identity).call('WallClock', 'Read', {}), {
        code: 'permission-denied',
      });
    }
  });

  it('is followed by a manager that was away while all other members were replaced', async () => {
    const away = await managers.join();
    await managers.stop(away);
    const newcomers = [await managers.join(), await managers.join()];
    const leader = () => managers.seats.find(({ server }) => server?.manager.leading())?.server?.manager;
    for (const seat of [second, first]) {
      await managers.stop(seat, true);
      await waitFor(() => leader() !== undefined, boundMs, 'a manager leads');
      await leader()!.raft.removeMember(seat.nodeId, { force: true });
      if (seat === second) newcomers.push(await managers.join());
    }
    await managers.start(away, { kind: 'resume', unlockKey: undefined });
    const followsNewcomer = () => newcomers.some(({ nodeId }) => nodeId === statusOf(away).leader?.nodeId);
    await waitFor(followsNewcomer, boundMs, 'it follows a new manager');
    await away.server!.manager.propose([]);
  });
});
