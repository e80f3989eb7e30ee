/**
 * /swarm/backup returns the cluster as one encrypted file, and /swarm/restore creates a cluster from that file. Not part of
 * Docker's API. The key is sent in a header, like registry credentials, and the file is the plain body.
 */
import { type Request, type Router, raw } from 'express';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { ApiHost, RestoreRequest } from '../api-host.ts';
import { managedCluster, query } from '../http/request.ts';
import { streamResponse } from '../http/response-stream.ts';

const keyHeader = 'x-shoal-backup-key';
const maximumFileBytes = 2 ** 31 - 1;
const defaultAwaitMs = 10 * 60_000;

/** These handlers must be installed before the middleware that limits and reads request bodies. */
export function addBackupHandlers(router: Router, host: ApiHost): void {
  router.post('/swarm/backup', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const chunks = await cluster.backup(keyOf(request), Number(request.query.format) >= 2 ? 2 : 1);
    await streamResponse(response, async ({ begin, send }) => {
      begin('application/octet-stream');
      for await (const chunk of chunks) await send(chunk);
    });
  });
  router.post(
    '/swarm/restore',
    raw({ type: () => true, limit: maximumFileBytes }),
    async (request, response) => {
      response.json(await host.restore(readRestore(request)));
    },
  );
}

function readRestore(request: Request): RestoreRequest {
  const key = keyOf(request);
  if (key === undefined) {
    throw new ShoalError(
      'invalid-argument',
      `the backup's key is needed: send it base64-encoded in the header ${keyHeader}`,
    );
  }
  const file: unknown = request.body;
  if (!(file instanceof Uint8Array) || file.length === 0) {
    throw new ShoalError('invalid-argument', 'the request has no body: send a backup file');
  }
  const Availability = query(request, 'availability') || 'active';
  if (Availability !== 'active' && Availability !== 'pause' && Availability !== 'drain') {
    throw new ShoalError(
      'invalid-argument',
      `availability "${Availability}": expected active, pause or drain`,
    );
  }
  const awaitNodesMs = query(request, 'awaitNodesMs') || String(defaultAwaitMs);
  if (!/^\d{1,12}$/.test(awaitNodesMs)) {
    throw new ShoalError(
      'invalid-argument',
      `awaitNodesMs "${awaitNodesMs}": expected a number of milliseconds`,
    );
  }
  return {
    file,
    key,
    ListenAddr: query(request, 'listenAddr'),
    AdvertiseAddr: query(request, 'advertiseAddr'),
    Availability,
    awaitNodesMs: Number(awaitNodesMs),
  };
}

function keyOf(request: Request): string | undefined {
  const header = request.headers[keyHeader];
  const key = typeof header === 'string' ? Buffer.from(header, 'base64').toString('utf8').trim() : '';
  return key === '' ? undefined : key;
}
