/**
 * GET /swarm/overview. In: the store and its commits. Out: JSON lines with a short row for each node, service, task, network and secret. With `follow`,
 * changed rows are streamed too. Not part of Docker's API, which has no task events.
 */
import type { Request, Router } from 'express';
import { type Clock, delay } from '../../../../proto/runtime/runtime.ts';
import type { WatchQueue } from '../../../store/watch-queue.ts';
import type { ApiHost } from '../../api-host.ts';
import { looseFlag, managedCluster } from '../../http/request.ts';
import { type ResponseStream, streamResponse } from '../../http/response-stream.ts';
import { ChangedRows } from './changed-rows.ts';

/** Changes within this interval are sent in one message. */
const coalesceMs = 50;
const heartbeatMs = 2_000;

export function addOverviewHandlers(router: Router, host: ApiHost): void {
  router.get('/swarm/overview', async (request, response) => {
    const { store, problems } = await managedCluster(host, request);
    const rows = new ChangedRows(store, problems);
    await streamResponse(response, async (stream) => {
      stream.begin('application/x-ndjson');
      if (looseFlag(request, 'follow')) await follow(host, request, stream, rows, store.watch());
      else await send(host.clock, stream, rows);
    });
  });
}

/** Streams changed rows. The stream ends when changes may have been missed, and the client then starts over. */
async function follow(
  host: ApiHost,
  request: Request,
  stream: ResponseStream,
  rows: ChangedRows,
  commits: WatchQueue,
): Promise<void> {
  const { clock } = host;
  let isCurrent = true;
  const end = (): void => {
    isCurrent = false;
  };
  stream.onEnd(() => commits.close());
  noteCommits(commits, rows).then(end, end);
  await send(clock, stream, rows);
  let heartbeatAtMs = clock.monotonicMs() + heartbeatMs;
  while (isCurrent) {
    const isHeartbeat = clock.monotonicMs() >= heartbeatAtMs;
    if (isHeartbeat) {
      heartbeatAtMs = clock.monotonicMs() + heartbeatMs;
      // The read barrier fails if this manager is cut off from the leader. Without this check, the client would see an idle cluster.
      managedCluster(host, request).catch(end);
      rows.checkReasons(clock.now());
      rows.checkProblems();
    }
    const startMs = clock.monotonicMs();
    if (isHeartbeat || !rows.isEmpty) await send(clock, stream, rows);
    // Messages that are expensive to build are sent less often.
    await delay(clock, Math.min(heartbeatMs, coalesceMs + clock.monotonicMs() - startMs));
  }
}

async function noteCommits(commits: WatchQueue, rows: ChangedRows): Promise<void> {
  for await (const commit of commits) {
    if (commit.kind === 'restored') return;
    rows.note(commit);
  }
}

async function send(clock: Clock, stream: ResponseStream, rows: ChangedRows): Promise<void> {
  for (const message of rows.take(clock.now())) {
    await stream.send(`${JSON.stringify(message)}\n`);
    if (message.More) await delay(clock, 0);
  }
}
