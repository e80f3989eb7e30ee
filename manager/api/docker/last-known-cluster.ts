/** Gives the handlers of networks and events the cluster. The host's `docker` must get the engine's part of both also without a quorum. */
import type { Request } from 'express';
import { hostRelaySocket } from '../../../proto/engine/socket-paths.ts';
import { within } from '../../../proto/runtime/runtime.ts';
import { peerOf } from '../access/connections.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { clusterOf, managedCluster, scopeOf } from '../http/request.ts';

/** An election is over by then. */
const quorumWaitMs = 2_000;

/** Like `managedCluster`. Without a quorum, a client of the host's Docker socket sees the cluster as this manager last knew it. */
export async function lastKnownCluster(host: ApiHost, request: Request): Promise<ManagedCluster> {
  if (peerOf(request.socket)?.address !== `unix://${hostRelaySocket}`) return managedCluster(host, request);
  const cluster = clusterOf(host);
  await within(host.clock, quorumWaitMs, Promise.allSettled([cluster.readBarrier()]));
  return scopeOf(request).restrict(cluster);
}
