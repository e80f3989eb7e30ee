/** The host's `docker` must list and create the engine's networks on a manager without a quorum, as it could before it reached the cluster. */
import assert from 'node:assert/strict';
import { PassThrough } from 'node:stream';
import type { Request } from 'express';
import { registerPeer } from '../../../../manager/api/access/connections.ts';
import type { ApiHost } from '../../../../manager/api/api-host.ts';
import { lastKnownCluster } from '../../../../manager/api/docker/last-known-cluster.ts';
import { type RequestScope, setScope } from '../../../../manager/api/http/request.ts';
import { hostRelaySocket } from '../../../../proto/engine/socket-paths.ts';
import { VirtualClock } from '../../../simulation/effects/clock.ts';

describe('API: networks and events without a quorum', () => {
  const cluster = { readBarrier: () => Promise.reject(new Error('no leader')) };
  const host = { clock: new VirtualClock(0), membership: () => ({ kind: 'manager', cluster }) };

  function clusterFor(path: string) {
    const request = { socket: new PassThrough() } as unknown as Request;
    registerPeer(request.socket, { kind: 'trusted', name: 'local socket', address: `unix://${path}` });
    setScope(request, { restrict: (one) => one } as RequestScope);
    return lastKnownCluster(host as unknown as ApiHost, request);
  }

  it('are read from the last known state only for the host’s Docker socket', async () => {
    assert.equal(await clusterFor(hostRelaySocket), cluster);
    await assert.rejects(clusterFor('/run/shoal/shoal.sock'), /no leader/);
  });
});
