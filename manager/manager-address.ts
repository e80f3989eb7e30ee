/**
 * Changes a manager's address in the Raft group. In: the address that the manager advertises now. Out: a membership
 * change, from which the other managers, the agents and the join commands get that address.
 */
import type { RequireCaller } from '../proto/rpc/caller-identity.ts';
import type { NodeIdentity } from '../proto/rpc/grpc.ts';
import type { RpcServer } from '../proto/rpc/grpc-server.ts';
import { unaryHandler } from '../proto/rpc/grpc-status.ts';
import { withManagerChannel } from '../proto/rpc/manager-channel.ts';
import { isShoalError, messageOf, ShoalError } from '../proto/runtime/errors.ts';
import { type Clock, delay, type Log } from '../proto/runtime/runtime.ts';
import { notLeader } from './dispatcher/session-errors.ts';
import type { Manager } from './manager.ts';

const callTimeoutMs = 5_000;
const retryMs = 500;
const warnEveryMs = 30_000;
/** The time for telling each worker the new address of the only manager. Their tasks stay meanwhile. */
const awaitWorkersMs = 10 * 60_000;

interface Runtime {
  readonly clock: Clock;
  readonly log: Log;
}

/** Registers shoal.v1.ManagerAddress. A manager can change its own address only. */
export function registerManagerAddress(
  server: RpcServer,
  manager: Manager,
  runtime: Runtime,
  requireCaller: RequireCaller,
): void {
  server.addService('ManagerAddress', {
    Change: unaryHandler(async ({ address = '' }, call) => {
      const { nodeId } = requireCaller(call, 'manager');
      if (!/^\S+:\d{1,5}$/.test(address)) {
        throw new ShoalError('invalid-argument', `"${address}" is not an address: write HOST:PORT`);
      }
      await changeAsLeader(manager, nodeId, address, runtime);
      return {};
    }),
  });
}

async function changeAsLeader(
  manager: Manager,
  nodeId: string,
  address: string,
  { clock, log }: Runtime,
): Promise<void> {
  if (!manager.isLeader()) throw notLeader(manager.leaderMember()?.address);
  await manager.readBarrier();
  const members = manager.members();
  const member = members.find((candidate) => candidate.nodeId === nodeId);
  if (member === undefined) throw new ShoalError('not-found', `no manager with node id ${nodeId}`);
  if (member.address === address) return;
  const cluster = manager.store.cluster();
  if (members.length === 1 && cluster) {
    const wait = { AwaitNodesUntilMs: clock.now() + awaitWorkersMs, AwaitNodesMs: awaitWorkersMs };
    const object = { ...cluster, Private: { ...cluster.Private, ...wait } };
    await manager.propose([{ op: 'update', kind: 'cluster', object }]);
  }
  await manager.raft.addMember({ raftId: member.raftId, nodeId, address });
  log.info({ node: nodeId, from: member.address, to: address }, 'a manager has a new address');
  if (members.length > 1 || manager.store.count('node') === 1) return;
  log.warn(
    {},
    `the workers don't know the new address of the only manager: within ${awaitWorkersMs / 60_000} minutes, run on each worker the command that \`shoal swarm join-token worker\` prints; their tasks then stay`,
  );
}

export interface AddressAnnouncerOptions extends Runtime {
  readonly manager: Manager;
  /** host:port that this manager advertises. */
  readonly address: string;
  readonly identity: () => NodeIdentity;
  /**
   * The address of the leader with which this node's agent has a session. A manager at a new address gets no Raft
   * messages, so it does not know the leader itself. The leader gives no session to a clone of a running manager.
   */
  readonly sessionLeader: () => string | undefined;
  /** Whether the manager still runs. */
  readonly isRunning: () => boolean;
}

/** Has the group's address of this manager corrected whenever it differs from the advertised one. */
export function keepAddressCurrent(options: AddressAnnouncerOptions): void {
  const { manager, address, isRunning, clock, log } = options;
  const isOutdated = (): boolean =>
    isRunning() &&
    manager.members().some((member) => member.nodeId === manager.nodeId && member.address !== address);
  let isAnnouncing = false;
  const announce = async (): Promise<void> => {
    if (isAnnouncing) return;
    isAnnouncing = true;
    let warnAtMs = clock.monotonicMs() + callTimeoutMs;
    while (isOutdated()) {
      await requestChange(options).catch((error: unknown) => {
        if (clock.monotonicMs() < warnAtMs) return;
        warnAtMs = clock.monotonicMs() + warnEveryMs;
        const reason = isShoalError(error, 'not-supported')
          ? 'the leader must be upgraded first'
          : messageOf(error);
        log.warn(
          { address, reason },
          'the managers have not accepted the new address of this manager yet; trying again',
        );
      });
      await delay(clock, retryMs);
    }
    isAnnouncing = false;
  };
  manager.raft.onChange(() => void announce());
  void announce();
}

async function requestChange({
  manager,
  address,
  identity,
  sessionLeader,
  clock,
  log,
}: AddressAnnouncerOptions): Promise<void> {
  if (manager.isLeader()) return changeAsLeader(manager, manager.nodeId, address, { clock, log });
  const leader = sessionLeader();
  if (leader === undefined) {
    throw new ShoalError(
      'no-quorum',
      'no leader can be reached. If most managers have new addresses, see "A host gets another address" in operations.md',
    );
  }
  await withManagerChannel(leader, identity(), (channel) =>
    channel.call('ManagerAddress', 'Change', { address }, { deadline: clock.now() + callTimeoutMs }),
  );
}
