/**
 * Handlers for /stacks, which do in one request what `docker stack` needs many requests for. Not part of Docker's API. A stack that the docker CLI
 * deployed has no stack object, only labels on its services and other objects. Such a stack is listed and removed like any other.
 */

import type { Request, Router } from 'express';
import { swarmError } from '../../../proto/api/http-errors.ts';
import type { RemovalPlan } from '../../../proto/api/services.ts';
import type { DeployAnswer, StackObjectName, StackSummary } from '../../../proto/api/stacks.ts';
import { type CompiledStack, checkStackName } from '../../../proto/api/stacks.ts';
import { type Labels, type ServiceSpec, type Stack, stackLabel } from '../../../proto/objects/objects.ts';
import { checkLimits } from '../../../proto/options/limits.ts';
import { type ErrorCode, isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Change } from '../../model/change.ts';
import { deployedStack, isRemovedStack } from '../../model/images/project-images.ts';
import { portAddressWarnings } from '../../model/networks/port-addresses.ts';
import { requireAuthServices } from '../../model/routes/route-auth.ts';
import { routeWarnings } from '../../model/routes/route-checks.ts';
import { stopGraceWarnings } from '../../model/services/stop-grace.ts';
import type { View } from '../../model/view.ts';
import { originOf, type StackChanges } from '../../stack/deployments.ts';
import { applyEdit } from '../../stack/edit.ts';
import { type PlanOptions, planStack } from '../../stack/plan.ts';
import { removeStack } from '../../stack/removal.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { buildPlan, buildRemovalPlan, requireShownPlan, updatedFields } from '../http/plans.ts';
import {
  adminLimitsOf,
  authorOf,
  commit,
  idMaker,
  managedCluster,
  pathParameter,
  query,
  scopeOf,
  strictFlag,
  uncheckedBody,
} from '../http/request.ts';
import {
  readConfigSpec,
  readNetworkSpec,
  readSecretSpec,
  readStack,
  type StackRequest,
} from '../validation/cluster-schema.ts';
import type { ReadOptions } from '../validation/fields.ts';
import { mountWarningsAfter } from '../validation/mount-warnings.ts';
import { withPinsAtData } from '../validation/path-search.ts';
import {
  expiringLoginWarnings,
  registryAuthOf,
  storedCredentials,
  withCredentials,
} from '../validation/registry-credentials.ts';
import { readSafeguards } from '../validation/safeguards.ts';
import { readServiceSpec } from '../validation/service-schema.ts';
import { checkSpecLimits, checkStackReplicas, checkStackSize } from '../validation/spec-limits.ts';
import { stackObjectChecks } from '../validation/stack-object-checks.ts';
import { prepareBackups } from './volumes/deploy-backups.ts';

const maxAttempts = 10;
/** The store returns these errors when an entry's objects were changed, created, removed or used after the entry was planned. */
const conflicts: readonly ErrorCode[] = ['out-of-sequence', 'already-exists', 'not-found', 'in-use', 'taken'];
/** Kinds of objects that belong to stacks, in the order in which they are removed. */
const parts = ['service', 'network', 'secret', 'config'] as const;

export function addStackHandlers(router: Router, host: ApiHost): void {
  router.get('/stacks', async (request, response) => {
    const { store } = await managedCluster(host, request);
    response.json(stackNames(store).map((name) => summary(store, name)));
  });
  router.get('/stacks/:name', async (request, response) => {
    const { store } = await managedCluster(host, request);
    const name = pathParameter(request, 'name');
    if (!deployedStack(store, name) && !hasParts(store, name))
      throw new ShoalError('not-found', `stack ${name} not found`);
    response.json({ ...summary(store, name), ...contents(store, name) });
  });
  router.get('/stacks/:name/inputs', async (request, response) => {
    const { store } = await managedCluster(host, request);
    // The volumes of a removed project are still there, so its inputs still count.
    response.json(store.find('stack', 'name', pathParameter(request, 'name'))[0]?.Inputs ?? {});
  });
  router.put('/stacks/:name', async (request, response) => {
    response.json(await deploy(host, request));
  });
  router.post('/stacks/:name/plan', async (request, response) => {
    const plan = deployPlanner(host, request, { isPreview: true });
    const cluster = await managedCluster(host, request);
    const planned = await plan(cluster);
    response.json({ ...planned.answer, ...buildPlan(cluster, planned.changes, planned.answer) });
  });
  router.post('/stacks/:name/backup/prepare', async (request, response) => {
    const name = pathParameter(request, 'name');
    const cluster = await managedCluster(host, request);
    const { services } = readCompiled(cluster, request, name, readStack(uncheckedBody(request)));
    response.json(await prepareBackups({ host, cluster, request, stack: name }, services));
  });
  router.post('/stacks/:name/remove/plan', async (request, response) => {
    const cluster = await managedCluster(host, request);
    const name = pathParameter(request, 'name');
    response.json(buildStackPlan(cluster, removeStack(cluster.store, name), name));
  });
  router.delete('/stacks/:name', async (request, response) => {
    response.json(stackSummaryAnswer(await remove(host, request)));
  });
}

/** Deploys the stack atomically in one log entry. With planVersion, the deploy is refused unless its changes still match that plan. */
async function deploy(host: ApiHost, request: Request): Promise<DeployAnswer> {
  const plan = deployPlanner(host, request);
  const { answer, changes } = await commitPlanned(host, request, async (cluster) => {
    const planned = await plan(cluster);
    requireShownPlan(request, () => buildPlan(cluster, planned.changes, planned.answer));
    const Changes = updatedFields(cluster.store, planned.changes);
    return { ...planned, answer: { ...planned.answer, Changes } };
  });
  return { ...answer, Deployment: deployedBy(changes)?.Deployment?.Number };
}

/** Returns the stack as the changes leave it, if they add a deployment. */
function deployedBy(changes: readonly Change[]): Stack | undefined {
  return changes.flatMap((change) => (change.kind === 'stack' && 'object' in change ? change.object : []))[0];
}

/**
 * Removes a stack. A concurrent deploy may add objects after the removal was planned, so a second pass removes those objects. The second pass is skipped
 * if the stack object exists, because that means the stack was deployed again after the removal.
 */
async function remove(host: ApiHost, request: Request): Promise<StackSummary> {
  const name = pathParameter(request, 'name');
  const first = await commitStackChanges(host, request, ({ store }) => removeStack(store, name));
  // The user confirmed a plan, and objects that were added later are not part of that plan.
  if (query(request, 'planVersion') !== '') return first;
  const { summary: rest } = await commitPlanned(host, request, ({ store }) =>
    !deployedStack(store, name) && hasParts(store, name)
      ? removeStack(store, name)
      : { changes: [], summary: undefined },
  );
  return { ...first, removed: [...first.removed, ...(rest?.removed ?? [])] };
}

/** Builds the response that shows what a rollback or removal would do. */
export function buildStackPlan(
  cluster: ManagedCluster,
  { changes, summary }: StackChanges,
  removedStack?: string,
): RemovalPlan {
  const answer = stackSummaryAnswer(summary);
  return { ...answer, ...buildRemovalPlan(cluster, changes, answer, removedStack) };
}

/** Commits a rollback or removal. With planVersion, it is refused unless its changes still match that plan. */
export async function commitStackChanges(
  host: ApiHost,
  request: Request,
  plan: (cluster: ManagedCluster) => StackChanges,
): Promise<StackSummary> {
  const { summary } = await commitPlanned(host, request, (cluster) => {
    const planned = plan(cluster);
    requireShownPlan(request, () => buildStackPlan(cluster, planned));
    return planned;
  });
  return summary;
}

/** Reads the request, and returns a function that plans the deploy against the cluster's current state. */
function deployPlanner(host: ApiHost, request: Request, { isPreview = false } = {}) {
  const name = pathParameter(request, 'name');
  checkStackName(name);
  const body = readStack(uncheckedBody(request));
  const record = { Origin: body.Origin, Inputs: body.Inputs };
  checkLimits(record, 'body');
  const credentials = registryAuthOf(request);
  const { caller } = scopeOf(request);
  return async (cluster: ManagedCluster) => {
    const compiled = readCompiled(cluster, request, name, body);
    const services = compiled.services.map((spec) => {
      const existing = cluster.store.find('service', 'name', spec.Name)[0];
      const given = body.Credentials?.[spec.Name] ?? credentials;
      return withCredentials(spec, given || storedCredentials(existing?.Spec));
    });
    requireAuthServices(cluster.store, services);
    const safeguards = readSafeguards(cluster.store, body);
    const { changes, summary: named } = planStack(
      cluster.store,
      name,
      {
        ...compiled,
        services,
        keepVersions: query(request, 'keep').split(','),
        asDeployed: query(request, 'asDeployed').split(','),
        copiesByFlag: query(request, 'copiesByFlag').split(','),
      },
      body.Source,
      {
        ...safeguards,
        record,
        prune: body.Prune === true,
        isPartial: strictFlag(request, 'partial'),
        editedSpecs: compiled.editedSpecs,
        by: authorOf(request, cluster),
        user: 'Certificate' in caller ? caller.Name : undefined,
        limitedUser: caller.Stacks.length > 0 ? caller.Name : undefined,
        now: host.clock.now(),
        newId: idMaker(host),
        check: stackObjectChecks(cluster.store, isPreview),
      },
    );
    const warnings = [
      ...named.warnings,
      ...mountWarningsAfter(cluster.store, changes, services),
      ...services.flatMap((spec) =>
        stopGraceWarnings(cluster.store, spec, safeguards.careful?.get(spec.Name)),
      ),
      ...services.flatMap((spec) => portAddressWarnings(cluster.store, spec)),
      ...services.flatMap((spec) => routeWarnings(cluster.store, spec, services)),
      ...expiringLoginWarnings(services),
    ];
    const answer = stackSummaryAnswer({ ...named, warnings });
    return { changes: await withPinsAtData(host, cluster, request, changes), answer };
  };
}

function readCompiled(
  cluster: ManagedCluster,
  request: Request,
  name: string,
  { Compiled, Source, Original }: StackRequest,
): CompiledStack & Pick<PlanOptions, 'editedSpecs'> {
  const view = cluster.store;
  const warnings: string[] = [];
  const admin = adminLimitsOf(request, cluster, (warning) => warnings.push(warning));
  checkStackSize(view, name, Compiled, admin);
  if (Original) checkStackSize(view, name, { ...Compiled, Services: Original.Services }, admin);
  const read = <T extends { Labels: Labels }>(
    part: keyof StackRequest['Compiled'],
    reader: (body: unknown, options: ReadOptions) => T,
  ): T[] =>
    (Compiled[part] as unknown[]).map((body, index) => {
      const what = `Compiled.${part}[${index}]`;
      const spec = reader(body, { what });
      if (spec.Labels[stackLabel] === name) return spec;
      throw new ShoalError('invalid-argument', `${what}.Labels: ${stackLabel} must be "${name}"`);
    });
  const asked = read('Services', readStackService);
  const edit = Original && applyEdit(view, name, readOriginal(Original), asked);
  warnings.push(...(edit?.warnings ?? []));
  const compiled = {
    services: edit?.services ?? asked,
    editedSpecs: edit && asked,
    networks: read('Networks', readNetworkSpec),
    secrets: read('Secrets', readSecretSpec),
    configs: read('Configs', readConfigSpec),
    warnings,
    refusals: [],
    places: new Map(Object.entries(Compiled.Places ?? {})),
    source: Source,
  };
  for (const kind of parts) checkSpecLimits(view, kind, compiled[`${kind}s`], admin);
  checkStackReplicas(view, name, compiled.services, admin);
  return compiled;
}

function readOriginal({ Source, Services }: NonNullable<StackRequest['Original']>) {
  const services = Services.map((body, index) =>
    readStackService(body, { what: `Original.Services[${index}]` }),
  );
  return { source: Source, services };
}

/** Leaves out the default replica count if `body` has no count, so that the stack's plan chooses the count. */
function readStackService(body: unknown, options: ReadOptions): ServiceSpec {
  const spec = readServiceSpec(body, options);
  const { Replicated } = (body as ServiceSpec).Mode ?? {};
  return Replicated && Replicated.Replicas === undefined ? { ...spec, Mode: { Replicated: {} } } : spec;
}

/** What a deploy or removal changed, by kind and name. */
export function stackSummaryAnswer(done: StackSummary): DeployAnswer {
  const named = (objects: readonly StackObjectName[]) =>
    objects.map(({ kind, name }) => ({ Kind: kind, Name: name }));
  return {
    Created: named(done.created),
    Updated: named(done.updated),
    Removed: named(done.removed),
    Unchanged: named(done.unchanged),
    Warnings: done.warnings,
  };
}

/** Returns the sorted names of all stacks, whether they have a stack object or appear only in labels. */
function stackNames(view: View): string[] {
  const labelled = parts.flatMap((kind) =>
    view.list(kind).map((object) => (object.Spec.Labels as Labels)[stackLabel] ?? ''),
  );
  const withObject = view.list('stack').flatMap((stack) => (isRemovedStack(stack) ? [] : [stack.Spec.Name]));
  return [...new Set([...withObject, ...labelled])].filter((name) => name !== '').sort();
}

function hasParts(view: View, name: string): boolean {
  return parts.some((kind) => view.find(kind, 'stack', name).length > 0);
}

/** Returns one row of the list of stacks. A stack without an ID was deployed by the docker CLI. */
function summary(view: View, name: string): Record<string, unknown> {
  const stack = deployedStack(view, name);
  const {
    Source: _source,
    History: _history,
    Deployment: _present,
    Images: _images,
    Backups: _backups,
    Inputs: _inputs,
    ...withObject
  } = stack ?? {};
  return {
    ...withObject,
    Name: name,
    Orchestrator: 'Swarm',
    Origin: stack && originOf(stack),
    Services: view.find('service', 'stack', name).length,
    Networks: view.find('network', 'stack', name).length,
    Secrets: view.find('secret', 'stack', name).length,
    Configs: view.find('config', 'stack', name).length,
  };
}

/** The objects of a stack by id and name, with the stack's source and history. */
function contents(view: View, name: string): Record<string, unknown> {
  const stack = deployedStack(view, name);
  const named = (kind: (typeof parts)[number]) =>
    view.find(kind, 'stack', name).map((object) => ({ ID: object.ID, Name: object.Spec.Name }));
  return {
    Services: named('service'),
    Networks: named('network'),
    Secrets: named('secret'),
    Configs: named('config'),
    ...(stack ? { Source: stack.Source, History: stack.History } : {}),
  };
}

/**
 * Runs `plan` for the stack in the request's path, commits the result and returns it. After a conflict with another writer, `plan` runs again. There is
 * no retry if the request names a plan version, because the user then wants to confirm each plan. Errors of `plan` are not retried.
 */
export async function commitPlanned<Planned extends { readonly changes: readonly Change[] }>(
  host: ApiHost,
  request: Request,
  plan: (cluster: ManagedCluster) => Planned | Promise<Planned>,
): Promise<Planned> {
  const hasVersion = query(request, 'planVersion') !== '';
  for (let attempt = 1; ; attempt += 1) {
    // This call waits until the local store has the conflicting writer's entry.
    const cluster = await managedCluster(host, request);
    const planned = await plan(cluster);
    try {
      if (planned.changes.length > 0) await commit(cluster, planned.changes);
      return planned;
    } catch (error) {
      if (!isShoalError(error) || !conflicts.includes(error.code)) throw error;
      if (!hasVersion && attempt < maxAttempts) continue;
      if (error.code !== 'out-of-sequence') throw error;
      const advice = hasVersion
        ? `check the new plan and ${request.method === 'PUT' ? 'deploy' : 'try'} again`
        : 'try again when the other changes are done';
      throw swarmError(
        error.code,
        `${error.message}: stack ${pathParameter(request, 'name')} was changed by another request, so nothing was done; ${advice}`,
      );
    }
  }
}
