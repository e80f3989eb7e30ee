/**
 * gRPC bindings of the log broker on the cluster's port: LogBroker for agents, Logs for managers, and the client with
 * which a follower's API reads logs through the leader. They check roles and have no state.
 */
import * as grpc from '@grpc/grpc-js';
import type { PublishLogsMessage__Output as WirePublish } from '../../proto/generated/docker/swarmkit/v1/PublishLogsMessage.ts';
import type { SubscribeLogsMessage__Output as WireLines } from '../../proto/generated/docker/swarmkit/v1/SubscribeLogsMessage.ts';
import type { SubscribeLogsRequest__Output as WireLogRequest } from '../../proto/generated/docker/swarmkit/v1/SubscribeLogsRequest.ts';
import { asId, type NodeId } from '../../proto/objects/ids.ts';
import { type RequireCaller, requireRole } from '../../proto/rpc/caller-identity.ts';
import type { RpcChannel } from '../../proto/rpc/grpc.ts';
import type { RpcServer } from '../../proto/rpc/grpc-server.ts';
import { fromGrpcError, streamHandler, toGrpcStatus } from '../../proto/rpc/grpc-status.ts';
import { closeWith, type Sink, type StreamHandle, streamSink } from '../../proto/rpc/grpc-stream.ts';
import type { LogBroker } from './broker.ts';

/** Registers docker.swarmkit.v1.LogBroker and docker.swarmkit.v1.Logs. `broker` throws on a follower. */
export function registerLogs(
  server: RpcServer,
  broker: () => LogBroker,
  requireCaller: RequireCaller = requireRole,
): void {
  server.addService('LogBroker', {
    ListenSubscriptions: streamHandler((call) => {
      const { nodeId } = requireCaller(call, 'worker', 'manager');
      // Headers are sent at once, so that the agent knows that the stream is open before the first subscription.
      call.sendMetadata(new grpc.Metadata());
      closeWith(call, broker().listen(asId<NodeId>(nodeId), streamSink(call)));
    }),
    PublishLogs: (
      call: grpc.ServerReadableStream<WirePublish, object>,
      callback: grpc.sendUnaryData<object>,
    ) => {
      const serve = async (): Promise<void> => {
        const { nodeId } = requireCaller(call, 'worker', 'manager');
        const publisher = broker().publisher(asId<NodeId>(nodeId));
        try {
          for await (const message of call) await publisher.publish(message as WirePublish);
        } finally {
          publisher.end();
        }
      };
      serve().then(
        () => callback(null, {}),
        (error: unknown) => callback(toGrpcStatus(error)),
      );
    },
  });
  server.addService('Logs', {
    SubscribeLogs: streamHandler((call) => {
      requireCaller(call, 'manager');
      closeWith(call, broker().subscribe(call.request, streamSink(call)));
    }),
  });
}

/** Calls LogBroker.subscribe of the leader through `channel`, for a follower's API. */
export function subscribeThrough(
  channel: RpcChannel,
  request: WireLogRequest,
  sink: Sink<WireLines>,
): StreamHandle {
  const call = channel.client('Logs').SubscribeLogs(request);
  let isClosed = false;
  const read = async (): Promise<void> => {
    for await (const message of call) await sink.send(message as WireLines);
  };
  read().then(
    () => sink.end(),
    (error: unknown) => {
      if (!isClosed) sink.end(fromGrpcError(error));
    },
  );
  return {
    close() {
      isClosed = true;
      call.cancel();
    },
  };
}
