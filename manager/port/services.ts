/** Lists the gRPC services, except Raft, that a manager offers to agents and other managers. */

import type { RpcServer } from '../../proto/rpc/grpc-server.ts';
import { unaryHandler } from '../../proto/rpc/grpc-status.ts';
import { imageProtocol, transferProtocol } from '../../proto/rpc/link-version.ts';
import { registerCertificateServices } from '../ca/certificate-service.ts';
import { callerAuthorization, refuseFormerRoot } from '../caller-authorization.ts';
import {
  type Leadership,
  registerDataPlanes,
  registerDispatcher,
  registerEndpoints,
  registerRestart,
} from '../dispatcher/dispatcher-service.ts';
import { notLeader } from '../dispatcher/session-errors.ts';
import { registerExec } from '../exec/exec-service.ts';
import { serveBlobs } from '../images/blob-service.ts';
import type { Leader } from '../leader/leader.ts';
import { registerLogs } from '../logs/log-service.ts';
import { registerMaintenance } from '../maintenance/maintenance-service.ts';
import { registerManagerAddress } from '../manager-address.ts';
import { likelySuccessor } from '../raft/membership/leader-failover.ts';
import { registerRoutes } from '../routes/route-service.ts';
import { registerUsage } from '../usage/usage-service.ts';
import { registerVolumeHosts } from '../volumes/volume-hosts-service.ts';
import { registerJoining } from './joining.ts';
import { registerMembership } from './membership.ts';
import type { PortContext } from './port-context.ts';

export function registerServices(server: RpcServer, context: PortContext): void {
  const { manager, clusterId, clock } = context;
  const leader = (): Leader => {
    const leading = manager.leading();
    if (leading === undefined) throw notLeader(manager.leaderMember()?.address);
    return leading;
  };
  const requireCaller = callerAuthorization({
    clusterId,
    store: manager.store,
    raft: manager.raft,
    isLeading: () => manager.leading() !== undefined,
  });
  registerCertificateServices(server, manager.certificates, requireCaller);
  const leadership: Leadership = {
    dispatcher: () => manager.dispatcher(),
    leader: () => manager.leaderMember(),
    managers: () => manager.members(),
    hasLostQuorum: () => manager.hasLostQuorum(),
    successor: () => likelySuccessor(manager.raft.status()),
    checkCertificate: (call, nodeId) => refuseFormerRoot(manager.store, call, nodeId),
    onSession: (nodeId, digest) => void manager.certificates.onCertificateUsed(nodeId, digest),
  };
  registerDispatcher(server, leadership, requireCaller);
  registerEndpoints(server, leadership, requireCaller);
  registerRestart(server, () => leader().restarts, requireCaller);
  registerDataPlanes(server, leadership, requireCaller);
  registerLogs(server, () => leader().logs, requireCaller);
  registerRoutes(server, () => leader().routes, requireCaller);
  registerUsage(server, () => leader().usage, requireCaller);
  registerMaintenance(
    server,
    () => leader().maintenance,
    (testsWireguard) => leader().hostChecker.checkHosts(testsWireguard),
    () => manager.readBarrier(),
    requireCaller,
  );
  registerVolumeHosts(server, () => leader().volumeHosts, requireCaller);
  server.acceptBulk(transferProtocol, (socket, call) => {
    void context.transfers.accept(socket, () => requireCaller(call, 'worker', 'manager').nodeId);
  });
  server.acceptBulk(imageProtocol, (socket, call) => {
    void serveBlobs(context.blobs, socket, () => requireCaller(call, 'worker', 'manager'));
  });
  registerManagerAddress(server, manager, context, requireCaller);
  registerExec(server, manager, context.commands, requireCaller);
  registerJoining(server, context, requireCaller);
  registerMembership(server, manager, requireCaller);
  server.addService('WallClock', {
    Read: unaryHandler((_request, call) => {
      requireCaller(call, 'manager');
      return { now_ms: String(clock.now()) };
    }),
  });
  server.addService('Health', { Check: unaryHandler(() => ({ status: 'SERVING' as const })) });
}
