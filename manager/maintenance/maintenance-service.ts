import { asId, type NodeId } from '../../proto/objects/ids.ts';
import type { RequireCaller, RpcChannel, RpcServer } from '../../proto/rpc/grpc.ts';
import { unaryHandler } from '../../proto/rpc/grpc-status.ts';
import { duplexHandler, sinkOf } from '../../proto/rpc/grpc-stream.ts';
import { isShoalError, ShoalError } from '../../proto/runtime/errors.ts';
import type { Maintenance } from './maintenance.ts';

/** Added to the usual time for a call, because the leader waits for nodes. */
const nodesWaitMs = 300_000;

/** A manager, as the bindings need it. */
export interface MaintainingManager {
  leading(): { readonly maintenance: Maintenance } | undefined;
  leaderMember(): { readonly address: string } | undefined;
  readBarrier(): Promise<void>;
}

type LeaderCall<T> = (channel: RpcChannel, deadline: number) => Promise<T>;

/** Registers shoal.v1.Maintenance for callers that `requireCaller` accepts. */
export function registerMaintenance(
  server: RpcServer,
  manager: MaintainingManager,
  requireCaller: RequireCaller,
): void {
  const maintenance = (): Maintenance => {
    const leader = manager.leading();
    if (!leader) throw noLeader();
    return leader.maintenance;
  };
  server.addService('Maintenance', {
    Watch: duplexHandler((call) => {
      const { nodeId } = requireCaller(call, 'worker', 'manager');
      return maintenance().watch(asId<NodeId>(nodeId), sinkOf(call));
    }),
    Needed: unaryHandler(async (request, call) => {
      requireCaller(call, 'worker', 'manager');
      // A leader that has been replaced would not know the newest services.
      await manager.readBarrier();
      return maintenance().needed(request);
    }),
    CheckHosts: unaryHandler(async (_request, call) => {
      requireCaller(call, 'manager');
      return { json: JSON.stringify(await maintenance().checkHosts()) };
    }),
    PruneImages: unaryHandler(async ({ node_id = '' }, call) => {
      requireCaller(call, 'manager');
      return { removed_images: await maintenance().pruneImages(asId<NodeId>(node_id)) };
    }),
  });
}

/** The leader's maintenance for the API of any manager. */
export function maintenanceThroughLeader(
  manager: MaintainingManager,
  callManager: <T>(address: string, call: LeaderCall<T>) => Promise<T>,
): Pick<Maintenance, 'checkHosts' | 'pruneImages'> {
  const forward = async <T>(call: LeaderCall<T>): Promise<T> => {
    const leader = manager.leaderMember();
    if (!leader) throw noLeader();
    try {
      return await callManager(leader.address, (channel, deadline) => call(channel, deadline + nodesWaitMs));
    } catch (error) {
      if (!isShoalError(error, 'not-supported')) throw error;
      throw new ShoalError(
        'not-supported',
        `the leader (${leader.address}) runs an older shoald: upgrade it`,
      );
    }
  };
  return {
    checkHosts: () =>
      manager.leading()?.maintenance.checkHosts() ??
      forward(async (channel, deadline) => {
        const { json = '' } = await channel.call('Maintenance', 'CheckHosts', {}, { deadline });
        return JSON.parse(json);
      }),
    pruneImages: (node_id) =>
      manager.leading()?.maintenance.pruneImages(node_id) ??
      forward(async (channel, deadline) => {
        const response = await channel.call('Maintenance', 'PruneImages', { node_id }, { deadline });
        return response.removed_images ?? 0;
      }),
  };
}

function noLeader(): ShoalError {
  return new ShoalError('not-leader', 'hosts are reached through the leader, which is changing: try again');
}
