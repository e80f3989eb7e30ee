/** Forwards Docker's requests for `cp`, `top` and `kill` to the engine of a task's node, through an exec session. Bodies are streamed. `kill` also takes `final=true`, which Docker's API lacks. */
import { Duplex, Writable } from 'node:stream';
import type { Request, RequestHandler, Response, Router } from 'express';
import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import { EngineClient } from '../../../proto/engine/engine-client.ts';
import { hasRunningContainer } from '../../../proto/objects/task-state.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { ApiHost } from '../api-host.ts';
import { proxyRequest } from '../engine/engine-proxy.ts';
import { lookupTask } from '../http/lookup.ts';
import { commit, managedCluster, pathParameter, strictFlag } from '../http/request.ts';
import { whenClosed } from '../http/response-stream.ts';
import { createStream, notRunning, remoteTask, startAttached } from './execs.ts';

export function addTaskContainerHandlers(router: Router, host: ApiHost): void {
  const forward =
    (endpoint: string, purpose: string): RequestHandler =>
    async (request, response) => {
      const cluster = await managedCluster(host, request);
      const input = pathParameter(request, 'id');
      const task = remoteTask(host, request.path) ?? lookupTask(cluster.store, input);
      // An ended container never starts again, and its volumes may be outdated copies, so it can only be read.
      const isRead = endpoint === 'archive' && request.method !== 'PUT';
      if (!isRead && !hasRunningContainer(task)) throw notRunning(input, task);
      const { commands } = cluster;
      const id = await createStream(cluster, task, 'engine', purpose);
      const { handle, output } = await startAttached(commands, id, (release) =>
        whenClosed(response, release),
      );
      const writable = new Writable({
        write: (bytes, _encoding, done) => void handle.input(bytes).then(() => done(), done),
      });
      if (endpoint === 'kill' && strictFlag(request, 'final') && !task.Private.IsKilled)
        await markUnlessFailed(host, request, response, task.ID);
      // @ts-expect-error Node accepts a pair of its own streams, which @types/node omits.
      const connection = Duplex.from({ readable: output, writable });
      const engine = new EngineClient({ clock: host.clock, connectEngine: async () => connection });
      // The path is built here, so a client can reach nothing else of that engine. These requests are the same in all API versions.
      const search = request.url.includes('?') ? request.url.slice(request.url.indexOf('?')) : '';
      request.url = `/containers/${encodeURIComponent(commands.inspect(id).containerId)}/${endpoint}${search}`;
      await proxyRequest(engine, request, response, host.log);
    };
  router
    .get('/containers/:id/archive', forward('archive', 'cp'))
    .put('/containers/:id/archive', forward('archive', 'cp'))
    .get('/containers/:id/top', forward('top', 'top'))
    .post('/containers/:id/kill', forward('kill', 'kill'));
}

/** The mark must be stored before the container ends. After a failed kill it is removed, or a later crash would not be restarted. */
async function markUnlessFailed(
  host: ApiHost,
  request: Request,
  response: Response,
  id: string,
): Promise<void> {
  try {
    await markKilled(host, request, id, true);
  } finally {
    // A proposal that fails may still be applied.
    whenClosed(response, () => {
      if (response.headersSent && response.statusCode < 300) return;
      markKilled(host, request, id, false).catch((error: unknown) =>
        host.log.warn(
          { task: id, error: messageOf(error) },
          `a task that was not killed is not restarted when it ends; run "${shoal} compose restart"`,
        ),
      );
    });
  }
}

function markKilled(host: ApiHost, request: Request, id: string, isKilled: boolean): Promise<void> {
  return retryOnConflict(async () => {
    const cluster = await managedCluster(host, request);
    const task = lookupTask(cluster.store, id);
    const { IsKilled = false, ...rest } = task.Private;
    if (IsKilled === isKilled) return;
    const Private = isKilled ? { ...rest, IsKilled: isKilled } : rest;
    await commit(cluster, [{ op: 'update', kind: 'task', object: { ...task, Private } }]);
  });
}
