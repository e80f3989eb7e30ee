/**
 * Handlers for one-off containers. Not part of Docker's API. A client creates a job, attaches to its task while the task waits in the state
 * `ready`, and only then starts the task, so that no output is lost. The client renews a lease until it removes the job.
 * A client can also attach to the running task of any other service.
 */

import type { Request, Router } from 'express';
import * as z from 'zod';
import type { AttachSession, OneOffOverrides } from '../../../proto/api/services.ts';
import { registryOf } from '../../../proto/images/references.ts';
import { imageOf } from '../../../proto/images/resolution.ts';
import { nodeName, runsShoald } from '../../../proto/objects/node.ts';
import type { Service, ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { hasRunningContainer } from '../../../proto/objects/task-state.ts';
import { restartGraceMsOf } from '../../../proto/options/cluster-settings.ts';
import { isOneOff } from '../../../proto/options/service-options.ts';
import { isAgentUpgraded } from '../../../proto/rpc/upgraded.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { hasStack, stackOf } from '../../model/access/ownership.ts';
import { oneOffSpec } from '../../model/services/one-off.ts';
import { createServiceChanges } from '../../model/services/service-changes.ts';
import type { View } from '../../model/view.ts';
import { withIds } from '../../stack/references.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { lookup } from '../http/lookup.ts';
import {
  adminLimitsOf,
  authorOf,
  commit,
  idMaker,
  managedCluster,
  pathParameter,
  query,
  requireOwnStack,
  scopeOf,
  strictFlag,
  uncheckedBody,
  unrestrictedCluster,
  warningInLog,
} from '../http/request.ts';
import { registryAuthOf, storedCredentials, withCredentials } from '../validation/registry-credentials.ts';
import { readServiceSpec } from '../validation/service-schema.ts';
import { checkSpecLimits } from '../validation/spec-limits.ts';
import { acceptServiceSpec } from '../validation/spec-validation.ts';
import { createStream, notRunning } from './execs.ts';

const words = z.array(z.string());
const runRequest = z.strictObject({
  Service: z.string().optional(),
  Spec: z.unknown().optional(),
  Overrides: z
    .strictObject({
      Command: words,
      Args: words,
      Env: words,
      User: z.string(),
      Dir: z.string(),
      TTY: z.boolean(),
      OpenStdin: z.boolean(),
    })
    .partial()
    .default({}),
});

export function addOneOffHandlers(router: Router, host: ApiHost): void {
  router.post('/services/run', async (request, response) => {
    response.status(201).json({ ID: (await createJob(host, request)).ID });
  });
  router.post('/services/:id/lease', async (request, response) => {
    const { store } = await managedCluster(host, request);
    const { ID, Spec } = lookup(store, 'service', pathParameter(request, 'id'));
    requireOneOff(Spec);
    const fields = { UpdatedAt: new Date(host.clock.now()).toISOString() };
    // The caller's right to this service is already checked. A restricted commit would write an audit record every few seconds.
    await commit(await unrestrictedCluster(host), [{ op: 'merge', kind: 'service', id: ID, fields }]);
    response.json({});
  });
  router.post('/tasks/:id/attach', async (request, response) => {
    response.status(201).json(await createAttachment(await managedCluster(host, request), request));
  });
  router.post('/tasks/:id/start', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const { ID } = waitingTask(cluster.store, request);
    await commit(cluster, [{ op: 'merge', kind: 'task', id: ID, fields: { DesiredState: 'complete' } }]);
    response.json({});
  });
}

async function createAttachment(cluster: ManagedCluster, request: Request): Promise<AttachSession> {
  const { store } = cluster;
  const task = lookup(store, 'task', pathParameter(request, 'id'));
  const node = store.get('node', task.NodeID);
  // An agent of the previous release would take the streams that it doesn't know for `engine`.
  const isOldNode = node !== undefined && runsShoald(node) && !isAgentUpgraded(node);
  if (isOneOff(lookup(store, 'service', task.ServiceID).Spec)) {
    if (isOldNode || !strictFlag(request, 'resumable'))
      return { Id: await createStream(cluster, waitingTask(store, request), 'attach', 'run') };
    const Id = await createStream(cluster, task, 'held', 'run');
    return { Id, GraceMs: restartGraceMsOf(store.cluster()?.Spec) };
  }
  if (!hasRunningContainer(task)) throw notRunning(task.ID, task);
  if (isOldNode)
    throw new ShoalError(
      'not-supported',
      `attach needs a newer shoald on node ${nodeName(node)}: upgrade it (docs/upgrade.md), or use docker attach there`,
    );
  return { Id: await createStream(cluster, task, 'running', 'attach', query(request, 'detachKeys')) };
}

async function createJob(host: ApiHost, request: Request): Promise<Service> {
  const { data: body, error } = runRequest.safeParse(uncheckedBody(request));
  if (!body) throw new ShoalError('invalid-argument', z.prettifyError(error));
  const cluster = await managedCluster(host, request);
  const { store } = cluster;
  const source =
    body.Spec === undefined
      ? lookup(store, 'service', body.Service ?? '').Spec
      : withDataIds(store, readServiceSpec(body.Spec));
  requireOwnStack(request, 'service', source);
  const overridden = { Image: '', ...(body.Overrides as OneOffOverrides) };
  const admin = adminLimitsOf(request, cluster, warningInLog(host, request).warn);
  for (const TaskTemplate of [source.TaskTemplate, { ContainerSpec: overridden }])
    checkSpecLimits(store, 'service', [{ ...source, TaskTemplate }], admin);
  // A service outside of the caller's stacks may have this name, and its credentials and data are not the caller's.
  const deployed = store
    .find('service', 'name', source.Name)
    .find((one) => hasStack(scopeOf(request).caller, stackOf(store, 'service', one)));
  const newId = idMaker(host);
  const job = oneOffSpec(store, source, deployed, body.Overrides as OneOffOverrides, newId().slice(0, 8));
  // Nodes would send the stored credentials to any registry that the spec names.
  const hasSameRegistry = deployed && registryOf(imageOf(deployed.Spec)) === registryOf(imageOf(job));
  const credentials = registryAuthOf(request) || (hasSameRegistry ? storedCredentials(deployed.Spec) : '');
  const spec = withCredentials(acceptServiceSpec(store, job), credentials);
  const { service, changes } = createServiceChanges(spec, host.clock.now(), newId, {
    by: authorOf(request, cluster),
  });
  await commit(cluster, changes);
  return service;
}

/** A compiled spec refers to secrets and configs by name. */
function withDataIds(view: View, spec: ServiceSpec): ServiceSpec {
  return withIds(spec, (kind, name) => (kind === 'network' ? name : lookup(view, kind, name).ID));
}

function requireOneOff(spec: ServiceSpec): void {
  if (!isOneOff(spec))
    throw new ShoalError('invalid-argument', `service ${spec.Name} is not the job of a one-off container`);
}

function waitingTask(view: View, request: Request): Task {
  const task = lookup(view, 'task', pathParameter(request, 'id'));
  requireOneOff(lookup(view, 'service', task.ServiceID).Spec);
  if (task.DesiredState === 'ready' && task.Status.State === 'ready') return task;
  throw new ShoalError(
    'conflict',
    `task ${task.ID} is not waiting for its start: it is ${task.Status.State}`,
  );
}
