/**
 * Changes a manager's address in the Raft group. In: the address that the manager advertises now. Out: a membership change, which gives the new address
 * to the other managers, the agents and the join commands.
 */
import type { RequireCaller } from '../proto/rpc/caller-identity.ts';
import type { NodeIdentity } from '../proto/rpc/grpc.ts';
import type { RpcServer } from '../proto/rpc/grpc-server.ts';
import { unaryHandler } from '../proto/rpc/grpc-status.ts';
import { withManagerChannel } from '../proto/rpc/manager-channel.ts';
import { messageOf, ShoalError } from '../proto/runtime/errors.ts';
import { type ClockAndLog, delay } from '../proto/runtime/runtime.ts';
import { plainShoal } from '../proto/syntax/recommended-commands.ts';
import { notLeader } from './dispatcher/session-errors.ts';
import type { Manager } from './manager.ts';

const callTimeoutMs = 5_000;
const retryMs = 500;
const warnEveryMs = 30_000;
/** How long workers' tasks are kept after the only manager's address has changed, so that the operator can give workers the new address. */
const awaitWorkersMs = 10 * 60_000;

/** Registers shoal.v1.ManagerAddress. A manager can change its own address only. */
export function registerManagerAddress(
  server: RpcServer,
  manager: Manager,
  runtime: ClockAndLog,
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
  { clock, log }: ClockAndLog,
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
    `the workers don't know the new address of the only manager: within ${awaitWorkersMs / 60_000} minutes, run on each worker the command that \`${plainShoal} swarm join-token worker\` prints; their tasks then keep running`,
  );
}

export interface AddressAnnouncerOptions extends ClockAndLog {
  readonly manager: Manager;
  /** host:port that this manager advertises. */
  readonly address: string;
  readonly identity: () => NodeIdentity;
  /**
   * Returns the leader's address as known from the agent's session. A manager at a new address gets no Raft messages, so it can't learn the leader from
   * Raft. The leader refuses sessions from a clone of a running manager.
   */
  readonly sessionLeader: () => string | undefined;
  /** Whether the manager still runs. */
  readonly isRunning: () => boolean;
}

/** Requests a correction whenever this manager's address in the Raft group differs from its advertised address. */
export function keepAddressCurrent(options: AddressAnnouncerOptions): void {
  const { manager, address, isRunning, clock, log } = options;
  const isOutdated = (): boolean => {
    const members = manager.members();
    const hasMoved = members.some((member) => member.nodeId === manager.nodeId && member.address !== address);
    // A manager that the leader has never reached knows no members after a restart, so it can't compare the addresses.
    return isRunning() && (hasMoved || members.length === 0);
  };
  let isAnnouncing = false;
  const announce = async (): Promise<void> => {
    if (isAnnouncing) return;
    isAnnouncing = true;
    let warnAtMs = clock.monotonicMs() + callTimeoutMs;
    while (isOutdated()) {
      await requestChange(options).catch((error: unknown) => {
        if (clock.monotonicMs() < warnAtMs) return;
        warnAtMs = clock.monotonicMs() + warnEveryMs;
        log.warn(
          { address, reason: messageOf(error) },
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

async function requestChange(options: AddressAnnouncerOptions): Promise<void> {
  const { manager, address, identity, sessionLeader, clock } = options;
  if (manager.isLeader()) return changeAsLeader(manager, manager.nodeId, address, options);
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
