/** gRPC binding of the usage collector on the cluster's port. It checks roles and has no state. */
import { asId, type NodeId } from '../../proto/objects/ids.ts';
import { type RequireCaller, requireRole } from '../../proto/rpc/caller-identity.ts';
import type { RpcServer } from '../../proto/rpc/grpc-server.ts';
import { unaryHandler } from '../../proto/rpc/grpc-status.ts';
import { duplexHandler, streamSink } from '../../proto/rpc/grpc-stream.ts';
import type { UsageCollector } from './usage-collector.ts';

/** Registers shoal.v1.Usage for callers that `requireCaller` accepts. `collector` throws on a follower. */
export function registerUsage(
  server: RpcServer,
  collector: () => UsageCollector,
  requireCaller: RequireCaller = requireRole,
): void {
  server.addService('Usage', {
    History: unaryHandler((request, call) => {
      requireCaller(call, 'manager');
      return collector().history(request.ids ?? []);
    }),
    Watch: duplexHandler((call) => {
      const { nodeId } = requireCaller(call, 'worker', 'manager');
      return collector().watch(asId<NodeId>(nodeId), streamSink(call));
    }),
  });
}
