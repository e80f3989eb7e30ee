/** Forwards Docker's requests for `cp`, `top` and `kill` to the engine of a task's node, through an exec session. Bodies are streamed. `kill` also takes `final=true`, which Docker's API lacks. */
import { Duplex, Writable } from 'node:stream';
import { type Request, type RequestHandler, Router } from 'express';
import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import { EngineClient } from '../../../proto/engine/engine-client.ts';
import { hasRunningContainer } from '../../../proto/objects/task-state.ts';
import type { ApiHost } from '../api-host.ts';
import { proxyRequest } from '../engine/engine-proxy.ts';
import { lookupTask } from '../http/lookup.ts';
import { commit, managedCluster, pathParameter, strictFlag } from '../http/request.ts';
import { whenClosed } from '../http/response-stream.ts';
import { createStream, notRunning, remoteTask, startAttached } from './execs.ts';

export function taskContainerHandlers(host: ApiHost): Router {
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
      if (endpoint === 'kill' && strictFlag(request, 'final')) await markKilled(host, request, task.ID);
      const connection = Duplex.from({ readable: output, writable });
      const engine = new EngineClient({ clock: host.clock, connectEngine: async () => connection });
      // The path is built here, so a client can reach nothing else of that engine. These requests are the same in all API versions.
      const search = request.url.includes('?') ? request.url.slice(request.url.indexOf('?')) : '';
      request.url = `/containers/${encodeURIComponent(commands.inspect(id).containerId)}/${endpoint}${search}`;
      await proxyRequest(engine, request, response, host.log);
    };
  return Router()
    .get('/containers/:id/archive', forward('archive', 'cp'))
    .put('/containers/:id/archive', forward('archive', 'cp'))
    .get('/containers/:id/top', forward('top', 'top'))
    .post('/containers/:id/kill', forward('kill', 'kill'));
}

function markKilled(host: ApiHost, request: Request, id: string): Promise<void> {
  return retryOnConflict(async () => {
    const cluster = await managedCluster(host, request);
    const task = lookupTask(cluster.store, id);
    await commit(cluster, [
      { op: 'update', kind: 'task', object: { ...task, Private: { ...task.Private, IsKilled: true } } },
    ]);
  });
}
