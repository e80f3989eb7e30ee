/** gRPC bindings for host maintenance. They check roles and have no state. */
import type { HostChecks } from '../../proto/objects/host-checks.ts';
import { asId, type NodeId } from '../../proto/objects/ids.ts';
import type { RequireCaller } from '../../proto/rpc/caller-identity.ts';
import type { RpcServer } from '../../proto/rpc/grpc-server.ts';
import { unaryHandler } from '../../proto/rpc/grpc-status.ts';
import { duplexHandler, streamSink } from '../../proto/rpc/grpc-stream.ts';
import type { Maintenance } from './maintenance.ts';

/** Registers shoal.v1.Maintenance for callers that `requireCaller` accepts. `maintenance` throws on a follower. */
export function registerMaintenance(
  server: RpcServer,
  maintenance: () => Maintenance,
  checkHosts: (testsWireguard: boolean | undefined) => Promise<HostChecks>,
  readBarrier: () => Promise<void>,
  requireCaller: RequireCaller,
): void {
  server.addService('Maintenance', {
    Watch: duplexHandler((call) => {
      const { nodeId } = requireCaller(call, 'worker', 'manager');
      return maintenance().watch(asId<NodeId>(nodeId), streamSink(call));
    }),
    Needed: unaryHandler(async (request, call) => {
      requireCaller(call, 'worker', 'manager');
      // The barrier ensures that this manager is still the leader. A replaced leader would not know the newest services.
      await readBarrier();
      return maintenance().needed(request);
    }),
    CheckHosts: unaryHandler(async ({ wireguard }, call) => {
      requireCaller(call, 'manager');
      return { json: JSON.stringify(await checkHosts(wireguard)) };
    }),
    PlanCleanup: unaryHandler(async ({ node_id = '', policy }, call) => {
      requireCaller(call, 'manager');
      const plan = await maintenance().planCleanup(asId<NodeId>(node_id), policy ?? {});
      return { cleanup_plan_json: JSON.stringify(plan) };
    }),
    ReadRouteLog: unaryHandler(async ({ json = '' }, call) => {
      requireCaller(call, 'manager');
      return { route_log_json: JSON.stringify(await maintenance().readRouteLog(JSON.parse(json))) };
    }),
    Reboot: unaryHandler(async ({ node_id = '', force = false }, call) => {
      requireCaller(call, 'manager');
      await maintenance().reboot(asId<NodeId>(node_id), force);
      return {};
    }),
    CheckPromotion: unaryHandler(async ({ node_id = '' }, call) => {
      requireCaller(call, 'manager');
      return { promotion_obstacle: await maintenance().promotionObstacle(asId<NodeId>(node_id)) };
    }),
    PruneImages: unaryHandler(async ({ node_id = '' }, call) => {
      requireCaller(call, 'manager');
      return { removed_images: await maintenance().pruneImages(asId<NodeId>(node_id)) };
    }),
  });
}
