/** gRPC binding of the leader's volume streams to nodes (volume-hosts.ts). It checks roles and has no state. */
import { asId, type NodeId } from '../../proto/objects/ids.ts';
import type { RequireCaller } from '../../proto/rpc/caller-identity.ts';
import type { RpcServer } from '../../proto/rpc/grpc-server.ts';
import { unaryHandler } from '../../proto/rpc/grpc-status.ts';
import { duplexHandler, streamSink } from '../../proto/rpc/grpc-stream.ts';
import { encodeReply } from '../../proto/volumes/messages.ts';
import type { VolumeRequestKind } from '../../proto/volumes/requests.ts';
import type { VolumeHosts } from './volume-hosts.ts';

/** Registers shoal.v1.Volumes for callers that `requireCaller` accepts. `hosts` throws on a follower. */
export function registerVolumeHosts(
  server: RpcServer,
  hosts: () => VolumeHosts,
  requireCaller: RequireCaller,
): void {
  server.addService('Volumes', {
    Watch: duplexHandler((call) => {
      const { nodeId } = requireCaller(call, 'worker', 'manager');
      return hosts().watch(asId<NodeId>(nodeId), streamSink(call));
    }),
    Ask: unaryHandler(async ({ node_id = '', kind = '', json = '', timeout_ms }, call) => {
      requireCaller(call, 'manager');
      const abort = new AbortController();
      call.once('cancelled', () => abort.abort());
      const options = { signal: abort.signal, timeoutMs: timeout_ms || undefined };
      const response = hosts().request(asId(node_id), kind as VolumeRequestKind, JSON.parse(json), options);
      return { reply: await encodeReply(response) };
    }),
  });
}
