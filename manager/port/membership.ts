/** Implements joining and leaving the Raft group: the client and server of shoal.v1.Membership, and a manager's start modes. */
import type { NodeId } from '../../proto/objects/ids.ts';
import { type RequireCaller, requireRole } from '../../proto/rpc/caller-identity.ts';
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';
import type { RpcServer } from '../../proto/rpc/grpc-server.ts';
import { unaryHandler } from '../../proto/rpc/grpc-status.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { delay } from '../../proto/runtime/runtime.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import type { RestoredState, RestorePlan } from '../backup/restore.ts';
import { notLeader } from '../dispatcher/session-errors.ts';
import { type Manager, newRaftId } from '../manager.ts';
import type { Change } from '../model/change.ts';
import type { Member, RaftStart } from '../raft/raft-node.ts';
import { callManager, callTimeoutMs, type PortContext } from './port-context.ts';

const joinTimeoutMs = 20_000;
const retryMs = 300;

/** How this manager starts. `join` contacts the managers at `remotes`; `resume` continues from its disk. */
export type ManagerStart =
  | {
      readonly kind: 'bootstrap';
      readonly changes: readonly Change[];
      readonly unlockKey: string | undefined;
    }
  /** Starts a new group with only this member, from a backup's state. */
  | { readonly kind: 'restore'; readonly plan: RestorePlan; readonly unlockKey: string | undefined }
  | { readonly kind: 'join'; readonly remotes: readonly string[]; readonly unlockKey?: string | undefined }
  | { readonly kind: 'resume'; readonly unlockKey: string | undefined }
  | { readonly kind: 'force-new-cluster'; readonly unlockKey: string | undefined };

export interface StartOptions extends Pick<PortContext, 'clock' | 'random'> {
  readonly identity: NodeIdentity;
  readonly nodeId: NodeId;
  readonly advertiseAddress: string;
  readonly start: ManagerStart;
}

export function registerMembership(server: RpcServer, manager: Manager, requireCaller: RequireCaller): void {
  const requireLeader = (): void => {
    if (!manager.isLeader()) throw notLeader(manager.leaderMember()?.address);
  };
  server.addService('Membership', {
    Join: unaryHandler(async (request, call) => {
      requireRole(call, 'manager');
      // The caller is not a Raft member yet, so it is authorized by its certificate and the store.
      const caller = requireCaller(call, 'manager', 'worker');
      requireLeader();
      const admitted = await manager.admit(caller.nodeId, request.address ?? '', request.release);
      return {
        raft_id: String(admitted.raftId),
        members: admitted.members.map((member) => ({
          raft_id: String(member.raftId),
          node_id: member.nodeId,
          address: member.address,
        })),
      };
    }),
    Leave: unaryHandler(async (request, call) => {
      requireCaller(call, 'manager');
      requireLeader();
      await manager.raft.removeMember(request.node_id ?? '', { force: request.force ?? false });
      return {};
    }),
  });
}

/** Removes a member from the Raft group. Works on any manager. A leader that is removed transfers its leadership first. */
export async function removeManager(context: PortContext, nodeId: NodeId, force: boolean): Promise<void> {
  const { manager, clock } = context;
  if (manager.isLeader() && nodeId === manager.nodeId) await manager.raft.transferLeadership();
  if (manager.isLeader()) return manager.raft.removeMember(nodeId, { force });
  const end = clock.monotonicMs() + callTimeoutMs;
  for (;;) {
    const leader = manager.leaderMember();
    const isLate = clock.monotonicMs() > end;
    if (leader && leader.nodeId !== manager.nodeId) {
      try {
        await callManager(context, leader.address, (channel, deadline) =>
          channel.call('Membership', 'Leave', { node_id: nodeId, force }, { deadline }),
        );
        return;
      } catch (error) {
        // The member was already removed, by the leader itself or by an earlier call whose response was lost.
        if (isShoalError(error, 'not-found')) return;
        if (isLate || !isShoalError(error) || !error.retriable) throw error;
      }
    } else if (isLate) {
      throw new ShoalError('no-quorum', 'no manager leads the cluster right now; try again');
    }
    await delay(clock, retryMs);
  }
}

export async function raftStart(
  options: StartOptions,
): Promise<{ start: RaftStart; firstChanges?: readonly Change[]; restored?: RestoredState }> {
  const { start, nodeId, advertiseAddress: address } = options;
  switch (start.kind) {
    case 'bootstrap':
      return {
        start: { kind: 'bootstrap', self: { raftId: 1, nodeId, address } },
        firstChanges: start.changes,
      };
    case 'restore': {
      const { restored, changes } = start.plan;
      const { index, term, formerMembers } = restored;
      const self = { raftId: newRaftId(options.random), nodeId, address };
      const after = { index, term, members: formerMembers };
      return { start: { kind: 'bootstrap', self, after }, firstChanges: changes, restored };
    }
    case 'resume':
      return { start: { kind: 'restart' } };
    case 'force-new-cluster':
      return { start: { kind: 'force-new-cluster', self: { raftId: 1, nodeId, address } } };
    case 'join': {
      const { raftId, members } = await requestJoin(options, start.remotes);
      return { start: { kind: 'join', self: { raftId, nodeId, address }, members } };
    }
  }
}

/** Asks the leader to add this node to the group. Tries all known managers until it finds the leader or times out. */
async function requestJoin(
  options: StartOptions,
  remotes: readonly string[],
): Promise<{ raftId: number; members: Member[] }> {
  const { clock, identity, nodeId, advertiseAddress } = options;
  const end = clock.monotonicMs() + joinTimeoutMs;
  let addresses = [...remotes];
  let last: unknown;
  while (clock.monotonicMs() < end) {
    for (const address of addresses) {
      try {
        const answer = await callManager({ identity: () => identity, clock }, address, (channel, deadline) =>
          channel.call(
            'Membership',
            'Join',
            { node_id: nodeId, address: advertiseAddress, release: packageVersion() },
            { deadline },
          ),
        );
        const members = (answer.members ?? []).map((member) => ({
          raftId: Number(member.raft_id),
          nodeId: member.node_id ?? '',
          address: member.address ?? '',
        }));
        return { raftId: Number(answer.raft_id), members };
      } catch (error) {
        last = error;
        if (isShoalError(error, 'not-supported')) throw dockerManagerError(address, nodeId);
        if (isShoalError(error) && !error.retriable) throw error;
        const leader = isShoalError(error) ? error.details.leader : undefined;
        if (leader) addresses = [leader, ...addresses.filter((known) => known !== leader)];
      }
    }
    await delay(clock, retryMs);
  }
  throw new ShoalError(
    'unavailable',
    `this node was not added as a manager within ${joinTimeoutMs / 1000} s; the last error: ${messageOf(last)}`,
  );
}

/** Returns the error for a Docker manager, which lacks Shoal's gRPC services. */
function dockerManagerError(address: string, nodeId: NodeId): ShoalError {
  return new ShoalError(
    'not-supported',
    `the manager at ${address} is a Docker Engine, and shoald can join a Docker Swarm only as a worker: join with the worker token (docker swarm join-token worker), and remove the node that this attempt created (docker node rm ${nodeId}); if the node was promoted there, demote it (docker node demote ${nodeId})`,
  );
}
