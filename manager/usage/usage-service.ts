import { asId, type NodeId } from '../../proto/objects/ids.ts';
import { type RequireCaller, type RpcServer, requireRole } from '../../proto/rpc/grpc.ts';
import { unaryHandler } from '../../proto/rpc/grpc-status.ts';
import { duplexHandler, sinkOf } from '../../proto/rpc/grpc-stream.ts';
import { type UsageCollector, usageNeedsLeader } from './usage-collector.ts';

/**
 * Registers shoal.v1.Usage for callers that `requireCaller` accepts. `collector` returns undefined while this manager
 * is not the leader.
 */
export function registerUsage(
  server: RpcServer,
  collector: () => UsageCollector | undefined,
  requireCaller: RequireCaller = requireRole,
): void {
  const requireCollector = (): UsageCollector => {
    const current = collector();
    if (current === undefined) throw usageNeedsLeader();
    return current;
  };
  server.addService('Usage', {
    History: unaryHandler((request, call) => {
      requireCaller(call, 'manager');
      return requireCollector().history(request.ids ?? []);
    }),
    Watch: duplexHandler((call) => {
      const { nodeId } = requireCaller(call, 'worker', 'manager');
      return requireCollector().watch(asId<NodeId>(nodeId), sinkOf(call));
    }),
  });
}
