/** Implements shoal.v1.Joining, with which a node tests its connections before it joins or is promoted. */

import { requireEncryptedJoin } from '../../proto/networks/cluster-encryption.ts';
import { asId, type NodeId } from '../../proto/objects/ids.ts';
import { encryptsTraffic } from '../../proto/options/cluster-settings.ts';
import type { RequireCaller } from '../../proto/rpc/caller-identity.ts';
import type { RpcServer } from '../../proto/rpc/grpc-server.ts';
import { unaryHandler } from '../../proto/rpc/grpc-status.ts';
import { probeNode } from '../../proto/rpc/node-probe.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { peerAddress, splitHostPort } from '../../proto/syntax/host-port.ts';
import { notLeader } from '../dispatcher/session-errors.ts';
import { dismissal } from '../model/access/dismissed-managers.ts';
import type { PortContext } from './port-context.ts';

/** The kernel repeats a SYN after 1 s and after 3 s. */
const probeTimeoutMs = 5_000;

export function registerJoining(server: RpcServer, context: PortContext, requireCaller: RequireCaller): void {
  const { manager, identity, clock } = context;
  server.addService('Joining', {
    Greet: unaryHandler(async (request, call) => {
      const nodeId = asId<NodeId>(requireCaller(call, 'worker', 'manager').nodeId);
      // The barrier ensures that the leader in the response is alive.
      await manager.readBarrier();
      const leader = manager.leaderMember();
      if (!leader) throw notLeader(undefined);
      const cluster = manager.store.cluster()!;
      // A member greets before its promotion, which changes nothing about its traffic.
      const isJoining = !manager.store.get('node', nodeId)?.Description.Hostname;
      if (isJoining && encryptsTraffic(cluster) && !request.lacks_data_plane) {
        const { encryption_missing: reason, encryption_cause: cause } = request;
        requireEncryptedJoin(reason ? { reason, cause } : undefined, manager.store.list('node'));
      }
      return {
        seen_host: peerAddress(splitHostPort(call.getPeer()).host),
        leader_id: leader.nodeId,
        leader_address: leader.address,
        plain_port: encryptsTraffic(cluster) ? 0 : cluster.DataPathPort,
      };
    }),
    Reach: unaryHandler(async ({ address = '' }, call) => {
      const nodeId = asId<NodeId>(requireCaller(call, 'worker', 'manager').nodeId);
      const leader = manager.leading();
      if (!leader) throw notLeader(manager.leaderMember()?.address);
      // Otherwise any worker could make the leader test the ports of other hosts.
      if (
        manager.store.get('node', nodeId)?.Spec.Role !== 'manager' &&
        !leader.maintenance.isCandidate(nodeId)
      )
        throw new ShoalError('permission-denied', `node ${nodeId} is not about to become a manager`);
      return { failure: (await probeNode({ address, nodeId }, identity(), clock, probeTimeoutMs)) ?? '' };
    }),
    Withdraw: unaryHandler(async (_request, call) => {
      const id = asId<NodeId>(requireCaller(call, 'worker', 'manager').nodeId);
      await manager.readBarrier();
      const isMember = manager.members().some(({ nodeId }) => nodeId === id);
      const node = manager.store.get('node', id);
      if (isMember || node?.Description.Hostname !== '')
        throw new ShoalError('failed-precondition', `node ${id} has already joined`);
      await manager.propose([...dismissal(manager.store, [node]), { op: 'remove', kind: 'node', id }]);
      return {};
    }),
  });
}
