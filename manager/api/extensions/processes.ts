/**
 * GET /stacks/{name}/top: the processes of a stack's running tasks, with one exec session for each node. A task is left out if the caller may not run
 * commands in it, or if its node doesn't list it. GET /containers/{id}/top then gives its processes, or the reason.
 */
import type { Router } from 'express';
import { z } from 'zod';
import { type ProcessLists, processTitles } from '../../../proto/api/processes.ts';
import type { Task } from '../../../proto/objects/objects.ts';
import { hasRunningContainer } from '../../../proto/objects/task-state.ts';
import { refusalOfExec } from '../../model/access/change-rights.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { stackServiceIds } from '../http/lookup.ts';
import { managedCluster, pathParameter, query, scopeOf } from '../http/request.ts';
import { type ResponseStream, streamResponse } from '../http/response-stream.ts';
import { createStream, startAttached } from './execs.ts';

/** Enough for 100,000 processes on a node. */
const largestListBytes = 16 * 1024 * 1024;
const listsForm = z.record(z.string(), z.string().array().length(processTitles.length).array());

export function addProcessHandlers(router: Router, host: ApiHost): void {
  router.get('/stacks/:name/top', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const { store } = cluster;
    const isPrivileged = false;
    const tasks = stackServiceIds(store, pathParameter(request, 'name'), query(request, 'services'))
      .flatMap((id) => store.find('task', 'service', id))
      .filter((task) => hasRunningContainer(task) && store.get('node', task.NodeID)?.Status.State === 'ready')
      .filter((task) => refusalOfExec(store, scopeOf(request).caller, task, isPrivileged) === undefined);
    await streamResponse(response, async ({ onEnd, begin, send }) => {
      const byTask: ProcessLists = {};
      const addNode = async (ofNode: readonly Task[]) => {
        const byContainer = new Map(Object.entries(await askNode(cluster, ofNode[0]!, onEnd)));
        for (const { ID, Status } of ofNode)
          byTask[ID] = byContainer.get(Status.ContainerStatus?.ContainerID ?? '');
      };
      await Promise.all(
        Map.groupBy(tasks, ({ NodeID }) => NodeID)
          .values()
          .map(addNode),
      );
      begin('application/json');
      await send(Buffer.from(JSON.stringify(byTask)));
    });
  });
}

/** Returns no lists if the task's node fails, lacks this stream, or sends a wrong form. */
async function askNode(
  cluster: ManagedCluster,
  task: Task,
  onEnd: ResponseStream['onEnd'],
): Promise<ProcessLists> {
  try {
    const id = await createStream(cluster, task, 'processes', 'top');
    const { output } = await startAttached(cluster.commands, id, onEnd);
    const chunks: Buffer[] = [];
    let bytes = 0;
    for await (const chunk of output) {
      bytes += chunk.length;
      if (bytes > largestListBytes) return {};
      chunks.push(chunk);
    }
    return listsForm.parse(JSON.parse(Buffer.concat(chunks).toString()));
  } catch {
    return {};
  }
}
