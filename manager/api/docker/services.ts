/** Handlers for /services. */

import type { Request, Router } from 'express';
import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import { asSwarmError, swarmError } from '../../../proto/api/http-errors.ts';
import type { RunsAnswer } from '../../../proto/api/services.ts';
import { keptAddresses, withStoredAddresses } from '../../../proto/networks/port-addresses.ts';
import type { CronRun, Service, ServiceMode, ServiceSpec } from '../../../proto/objects/objects.ts';
import { withEditedNetworks } from '../../../proto/objects/spec-normalization.ts';
import { cronOptions } from '../../../proto/options/service-options.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Random } from '../../../proto/runtime/runtime.ts';
import { withNamedVolumes } from '../../../proto/volumes/kept-volumes.ts';
import type { Change } from '../../model/change.ts';
import { keptAddressWarnings } from '../../model/networks/port-addresses.ts';
import { replaceableServices } from '../../model/services/kept-containers.ts';
import {
  createServiceChanges,
  deployedByShoal,
  type ServiceUpdate,
  updateServiceChanges,
} from '../../model/services/service-changes.ts';
import { modeName } from '../../model/tables.ts';
import type { View } from '../../model/view.ts';
import { keepsData } from '../../model/volumes/rules.ts';
import { withKeptProtection } from '../../stack/flag-settings.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { withPredefinedNames } from '../engine/engine-networks.ts';
import { serviceForVersion } from '../http/api-versions.ts';
import {
  checkFilters,
  type Filters,
  filteredStack,
  hasLabels,
  matchesExactly,
  matchesPrefix,
  readFilters,
} from '../http/filters.ts';
import { lookup } from '../http/lookup.ts';
import { buildServiceStatus, lostNodes, serviceJson, serviceResponse } from '../http/object-responses.ts';
import { buildPlan, buildRemovalPlan, requireShownPlan } from '../http/plans.ts';
import {
  adminLimitsOf,
  apiVersion,
  authorOf,
  commit,
  idMaker,
  isFromShoal,
  looseFlag,
  managedCluster,
  pathParameter,
  query,
  requireOwnStack,
  specBody,
  strictFlag,
  uncheckedBody,
  versionParameter,
} from '../http/request.ts';
import { streamList } from '../http/response-stream.ts';
import { mountWarningsAfter } from '../validation/mount-warnings.ts';
import { withPinsAtData } from '../validation/path-search.ts';
import {
  expiringLoginWarnings,
  inheritedCredentials,
  registryAuthOf,
  withCredentials,
} from '../validation/registry-credentials.ts';
import { readServiceSpec } from '../validation/service-schema.ts';
import { serviceWarnings } from '../validation/service-warnings.ts';
import { checkSpecLimits } from '../validation/spec-limits.ts';
import { acceptServiceSpec, checkAllowed } from '../validation/spec-validation.ts';

/** The first API version in which the list of services can include each service's status. */
const statusMinor = 41;

export function addServiceHandlers(router: Router, host: ApiHost): void {
  router.get('/services', async (request, response) => {
    const filters = readFilters(request);
    const withStatus = apiVersion(request) >= statusMinor && strictFlag(request, 'status');
    const { store } = await managedCluster(host, request);
    const services = listServices(store, filters);
    const lost = withStatus ? lostNodes(store) : undefined;
    await streamList(
      response,
      services.map((service) => ({ service, status: lost && buildServiceStatus(store, service, lost) })),
      ({ service, status }) => serviceJson(service, status),
    );
  });
  router.post('/services/create', async (request, response) => {
    response.status(201).json(await createService(host, request));
  });
  router.get('/services/:id', async (request, response) => {
    const insertDefaults = strictFlag(request, 'insertDefaults');
    const { store } = await managedCluster(host, request);
    const service = lookup(store, 'service', pathParameter(request, 'id'));
    response.json(serviceResponse(service, { insertDefaults }));
  });
  router.post('/services/rebalance', async (request, response) => {
    response.json({ Moves: await retryOnConflict(() => rebalance(host, request, replaceableServices)) });
  });
  router.post('/services/:id/rebalance', async (request, response) => {
    const named = (view: View) => [replicatedService(view, pathParameter(request, 'id'))];
    response.json({ Moves: await retryOnConflict(() => rebalance(host, request, named)) });
  });
  router.post('/services/:id/update', async (request, response) => {
    const { cluster, changes, warnings } = await planUpdate(host, request);
    await commit(cluster, changes);
    response.json({ Warnings: warnings.length > 0 ? warnings : null });
  });
  // Not part of Docker's API: accepts the same request as an update, and returns the plan for that update.
  router.post('/services/:id/plan', async (request, response) => {
    const { cluster, changes, warnings } = await planUpdate(host, request);
    response.json({ Warnings: warnings, ...buildPlan(cluster, changes, warnings) });
  });
  router.get('/services/:id/runs', async (request, response) => {
    const { store } = await managedCluster(host, request);
    response.json(runsOf(store, lookup(store, 'service', pathParameter(request, 'id'))));
  });
  router.post('/services/:id/remove/plan', async (request, response) => {
    const cluster = await managedCluster(host, request);
    response.json(buildRemovalPlan(cluster, removal(cluster.store, request), null));
  });
  router.delete('/services/:id', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const changes = removal(cluster.store, request);
    requireShownPlan(request, () => buildRemovalPlan(cluster, changes, null));
    await commit(cluster, changes);
    response.end();
  });
}

function removal(view: View, request: Request): Change[] {
  return [{ op: 'remove', kind: 'service', id: lookup(view, 'service', pathParameter(request, 'id')).ID }];
}

/** Returns a job's schedule and runs, newest first. Not part of Docker's API. Throws 'failed-precondition' without a schedule. */
function runsOf(view: View, { ID, Spec, IsStopped, Private }: Service): RunsAnswer {
  const options = cronOptions(Spec.Labels);
  if (options === undefined) {
    throw new ShoalError('failed-precondition', `service ${Spec.Name} has no schedule (label shoal.cron)`);
  }
  const time = (at: number) => new Date(at).toISOString();
  const tasks = view.find('task', 'service', ID);
  const taskOf = ({ Iteration, Outcome }: CronRun) => {
    const own = tasks.filter(
      ({ JobIteration }) => Iteration !== undefined && JobIteration?.Index === Iteration,
    );
    const task = own.findLast(({ Status }) => ['failed', 'rejected'].includes(Status.State)) ?? own.at(-1);
    return (
      task && { TaskID: task.ID, ...(Outcome === 'failed' && task.Status.Err && { Reason: task.Status.Err }) }
    );
  };
  return {
    Schedule: options.schedule,
    Timezone: options.timezone,
    Overlap: options.overlap,
    ...(IsStopped && { IsStopped }),
    ...(!IsStopped && Private.Cron?.NextAt !== undefined && { NextAt: time(Private.Cron.NextAt) }),
    Runs: [...(Private.Cron?.Runs ?? [])].reverse().map((run) => ({
      ScheduledAt: time(run.ScheduledAt),
      ...(run.StartedAt !== undefined && { StartedAt: time(run.StartedAt) }),
      ...(run.EndedAt !== undefined && { EndedAt: time(run.EndedAt) }),
      ...(run.Iteration !== undefined && { Iteration: run.Iteration }),
      ...taskOf(run),
      Outcome: run.Outcome,
      ...(run.Reason && { Reason: run.Reason }),
    })),
  };
}

/** Values of the filter `mode`. Jobs have two names: the CLI's and the engine's. */
const modeWords: Record<keyof ServiceMode, readonly string[]> = {
  Replicated: ['replicated'],
  Global: ['global'],
  ReplicatedJob: ['replicated-job', 'replicatedjob'],
  GlobalJob: ['global-job', 'globaljob'],
};

function listServices(view: View, filters: Filters): Service[] {
  checkFilters(filters, ['name', 'id', 'label', 'mode', 'runtime']);
  if (!matchesExactly(filters, 'runtime', 'container')) return [];
  const stack = filteredStack(filters);
  return (stack ? view.find('service', 'stack', stack) : view.list('service')).filter(
    (service) =>
      matchesPrefix(filters, 'name', service.Spec.Name) &&
      matchesPrefix(filters, 'id', service.ID) &&
      hasLabels(filters, 'label', service.Spec.Labels) &&
      modeWords[modeName(service.Spec.Mode)].some((word) => matchesExactly(filters, 'mode', word)),
  );
}

async function readService(host: ApiHost, request: Request, sent: unknown) {
  const { body, ignored: newer } = serviceForVersion(sent, apiVersion(request));
  const ignored = [...newer];
  const read = readServiceSpec(body, { warn: (warning) => ignored.push(warning) });
  return { body, read: await withPredefinedNames(host, request, read), ignored };
}

/** Throws if the caller may not exceed a limit that `spec` exceeds. */
function limitWarnings(request: Request, cluster: ManagedCluster, spec: ServiceSpec): string[] {
  const warnings: string[] = [];
  checkSpecLimits(
    cluster.store,
    'service',
    [spec],
    adminLimitsOf(request, cluster, (one) => warnings.push(one)),
  );
  return warnings;
}

async function createService(host: ApiHost, request: Request): Promise<{ ID: string; Warnings?: string[] }> {
  const { body, read, ignored } = await readService(host, request, uncheckedBody(request));
  const named = read.Name === '' ? { ...read, Name: randomName(host.random) } : read;
  requireOwnStack(request, 'service', named);
  const credentials = registryAuthOf(request);
  const cluster = await managedCluster(host, request);
  const ofLimits = limitWarnings(request, cluster, named);
  const accepted = withCredentials(acceptServiceSpec(cluster.store, withStoredAddresses(named)), credentials);
  const spec = isFromShoal(request) ? withNamedVolumes(accepted) : accepted;
  if (cluster.store.find('service', 'name', spec.Name).length > 0) {
    throw swarmError(
      'already-exists',
      `name conflicts with an existing object: service ${spec.Name} already exists`,
    );
  }
  const { service, changes: creation } = createServiceChanges(spec, host.clock.now(), idMaker(host), {
    by: authorOf(request, cluster),
  });
  const changes = await withOrigin(host, cluster, request, creation);
  const ofMounts = mountWarningsAfter(cluster.store, changes, [spec]);
  await commit(cluster, changes);
  const Warnings = [...ignored, ...ofLimits, ...serviceWarnings(cluster.store, body, read), ...ofMounts];
  Warnings.push(...expiringLoginWarnings([spec]));
  return { ID: service.ID, ...(Warnings.length > 0 ? { Warnings } : {}) };
}

async function planUpdate(host: ApiHost, request: Request) {
  const { body, read, ignored } = await readService(host, request, specBody(request));
  const version = versionParameter(request, 'service');
  const rollback = query(request, 'rollback');
  if (!['', 'none', 'previous'].includes(rollback)) {
    throw new ShoalError('invalid-argument', `unrecognized rollback option ${rollback}`);
  }
  const cluster = await managedCluster(host, request);
  const current = lookup(cluster.store, 'service', pathParameter(request, 'id'));
  if (current.Version.Index !== version) throw swarmError('out-of-sequence', 'update out of sequence');
  const ofLimits = rollback === 'previous' ? [] : limitWarnings(request, cluster, read);
  // `docker stack deploy` knows neither the addresses in a compose file nor the flags, so only `shoal` means to remove what it leaves out.
  const isExact = rollback === 'previous' || isFromShoal(request);
  const kept = isExact ? [] : keptAddresses(read, current.Spec);
  const routed = isExact ? { spec: read, warnings: [] } : withKeptProtection(read, current.Spec.Labels);
  const asked = keepsData(current) ? withNamedVolumes(routed.spec, current.Spec) : routed.spec;
  const update: ServiceUpdate =
    rollback === 'previous'
      ? { rollback: 'previous' }
      : {
          spec: withCredentials(
            acceptServiceSpec(
              cluster.store,
              withEditedNetworks(withStoredAddresses(asked, kept), current.Spec),
              current.ID,
            ),
            inheritedCredentials(request, current),
          ),
        };
  const changes = updateChanges(host, cluster.store, current, update, authorOf(request, cluster));
  const specs = changes.flatMap((one) =>
    one.kind === 'service' && one.op === 'update' ? [one.object.Spec] : [],
  );
  const ofMounts = mountWarningsAfter(cluster.store, changes, specs);
  const warnings = [...ignored, ...ofLimits, ...serviceWarnings(cluster.store, body, read), ...ofMounts];
  warnings.push(...keptAddressWarnings(read, kept), ...routed.warnings);
  if (registryAuthOf(request)) warnings.push(...expiringLoginWarnings(specs));
  return { cluster, changes: await withOrigin(host, cluster, request, changes), warnings };
}

async function withOrigin(host: ApiHost, cluster: ManagedCluster, request: Request, changes: Change[]) {
  return isFromShoal(request)
    ? withPinsAtData(host, cluster, request, changes.map(deployedByShoal))
    : changes;
}

function updateChanges(host: ApiHost, view: View, service: Service, update: ServiceUpdate, by: string) {
  try {
    const next = updateServiceChanges(view, service, update, host.clock.now(), idMaker(host), {
      by,
      ...('rollback' in update ? { what: 'rollback' } : {}),
    });
    checkAllowed(view, next.service.Spec);
    return next.changes;
  } catch (error) {
    throw asSwarmError(error);
  }
}

const adjectives =
  'bold brave bright calm clever eager fleet gentle glad keen lively lucid merry nimble quick quiet sharp steady swift warm'.split(
    ' ',
  );

const nouns =
  'anchovy bass bream carp cod dace eel goby haddock herring mackerel minnow perch pike pollock roach salmon sardine smelt sole sprat tench trout tuna'.split(
    ' ',
  );

/** Returns a random name such as `swift_herring_4f2a`: two memorable words, and two bytes that make a conflict unlikely. */
function randomName(random: Random): string {
  const [first, second, ...rest] = random.bytes(4);
  const suffix = rest.map((byte) => byte.toString(16).padStart(2, '0')).join('');
  return `${adjectives[first! % adjectives.length]}_${nouns[second! % nouns.length]}_${suffix}`;
}

function replicatedService(view: View, name: string): Service {
  const service = lookup(view, 'service', name);
  if (modeName(service.Spec.Mode) === 'Replicated') return service;
  throw new ShoalError(
    'invalid-argument',
    `service ${service.Spec.Name} is not replicated: its tasks can't be moved to other nodes`,
  );
}

/** Marks the tasks to move, and returns the moves. */
async function rebalance(host: ApiHost, request: Request, servicesOf: (view: View) => Service[]) {
  const isDryRun = looseFlag(request, 'dry-run');
  const cluster = await managedCluster(host, request);
  const { moves, changes } = cluster.rebalance(servicesOf(cluster.store));
  if (!isDryRun && changes.length > 0) await commit(cluster, changes);
  return moves.map(({ task, from, to, reason }) => ({
    TaskID: task.ID,
    Service: cluster.store.get('service', task.ServiceID)?.Spec.Name,
    Slot: task.Slot,
    From: from,
    To: to,
    Reason: reason,
  }));
}
