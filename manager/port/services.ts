import type { RpcServer } from '../../proto/rpc/grpc.ts';
import { unaryHandler } from '../../proto/rpc/grpc-status.ts';
import { certificateHandlers } from '../ca/certificate-service.ts';
import { callerAuthorization } from '../caller-authorization.ts';
import {
  registerDataPlanes,
  registerDispatcher,
  registerEndpoints,
  registerRestart,
} from '../dispatcher/dispatcher-service.ts';
import { type ExecLeadership, registerExec } from '../exec/exec-service.ts';
import { registerLogs } from '../logs/log-service.ts';
import { registerMaintenance } from '../maintenance/maintenance-service.ts';
import type { Manager } from '../manager.ts';
import { registerManagerAddress } from '../manager-address.ts';
import { likelySuccessor } from '../raft/membership/leader-failover.ts';
import type { Member } from '../raft/raft-node.ts';
import { registerUsage } from '../usage/usage-service.ts';
import { registerMembership } from './membership.ts';
import type { PortContext } from './port-context.ts';

export function registerServices(server: RpcServer, context: PortContext): void {
  const { manager, clusterId, clock } = context;
  const leader = (): Member | undefined => manager.leaderMember();
  const requireCaller = callerAuthorization({
    clusterId,
    store: manager.store,
    raft: manager.raft,
    isLeading: () => manager.leading() !== undefined,
  });
  const handlers = certificateHandlers(manager.certificates, requireCaller);
  server.addService('CA', handlers.CA);
  server.addService('NodeCA', handlers.NodeCA);
  server.addService('Returning', handlers.Returning);
  const leadership = {
    dispatcher: () => manager.dispatcher(),
    leader,
    managers: () => manager.members(),
    successor: () => likelySuccessor(manager.raft.status()),
  };
  registerDispatcher(server, leadership, requireCaller);
  registerEndpoints(server, leadership, requireCaller);
  registerRestart(server, () => manager.leading()?.restarts, leader, requireCaller);
  registerDataPlanes(server, leadership, requireCaller);
  registerLogs(server, { broker: () => manager.leading()?.logs, leader }, requireCaller);
  registerUsage(server, () => manager.leading()?.usage, requireCaller);
  registerMaintenance(server, manager, requireCaller);
  registerManagerAddress(server, manager, context, requireCaller);
  registerExec(server, execLeadership(manager), context.commands, requireCaller);
  registerMembership(server, manager, requireCaller);
  server.addService('WallClock', {
    Read: unaryHandler((_request, call) => {
      requireCaller(call, 'manager');
      return { now_ms: String(clock.now()) };
    }),
  });
  server.addService('Health', { Check: unaryHandler(() => ({ status: 'SERVING' as const })) });
}

export function execLeadership(manager: Manager): ExecLeadership {
  return { dispatcher: () => manager.leading()?.execDispatcher, leader: () => manager.leaderMember() };
}
