/** gRPC binding of the route publisher on the cluster's port. It checks roles and has no state. */
import { asId, type NodeId } from '../../proto/objects/ids.ts';
import type { RequireCaller } from '../../proto/rpc/caller-identity.ts';
import type { RpcServer } from '../../proto/rpc/grpc-server.ts';
import { duplexHandler, streamSink } from '../../proto/rpc/grpc-stream.ts';
import type { RoutePublisher } from './route-publisher.ts';

/** Registers shoal.v1.Routes for callers that `requireCaller` accepts. `publisher` throws on a follower. */
export function registerRoutes(
  server: RpcServer,
  publisher: () => RoutePublisher,
  requireCaller: RequireCaller,
): void {
  server.addService('Routes', {
    Watch: duplexHandler((call) => {
      const { nodeId } = requireCaller(call, 'worker', 'manager');
      return publisher().watch(asId<NodeId>(nodeId), streamSink(call));
    }),
  });
}
