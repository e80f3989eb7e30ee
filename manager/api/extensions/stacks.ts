/**
 * /stacks: what `docker stack` does in many steps. Not part of Docker's API. A stack that the docker CLI deployed has
 * no object of its own, only labels on its services and other objects; it is listed and removed in the same way.
 */

import { type Request, Router } from 'express';
import type { RemovalPlan } from '../../../proto/api/services.ts';
import type { DeployAnswer, StackObjectName, StackSummary } from '../../../proto/api/stacks.ts';
import { type CompiledStack, checkStackName } from '../../../proto/compose/compose.ts';
import { type Labels, type ServiceSpec, type Stack, stackLabel } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Change } from '../../model/change.ts';
import { portAddressWarnings } from '../../model/networks/port-addresses.ts';
import { routeWarnings } from '../../model/routes/route-checks.ts';
import type { View } from '../../model/view.ts';
import { planStack } from '../../stack/plan.ts';
import { removeStack } from '../../stack/removal.ts';
import type { ApiHost, ManagedCluster } from '../api-host.ts';
import { planOf, removalPlanOf, requirePlan } from '../http/plans.ts';
import { commitPlanned } from '../http/replanning.ts';
import { authorOf, idMaker, jsonBody, managedCluster, pathOf, query, scopeOf } from '../http/request.ts';
import {
  readConfigSpec,
  readNetworkSpec,
  readSecretSpec,
  readStack,
  type StackRequest,
} from '../validation/cluster-schema.ts';
import { mountWarningsAfter } from '../validation/mount-warnings.ts';
import { registryAuthOf, storedCredentials, withCredentials } from '../validation/registry-credentials.ts';
import { readServiceSpec } from '../validation/service-schema.ts';
import { stackObjectChecks } from '../validation/stack-object-checks.ts';

/** Kinds of objects that belong to stacks, in the order in which they are removed. */
const parts = ['service', 'network', 'secret', 'config'] as const;

export function stackRoutes(host: ApiHost): Router {
  const routes = Router();
  routes.get('/stacks', async (request, response) => {
    const { store } = await managedCluster(host, request);
    response.json(stackNames(store).map((name) => summary(store, name)));
  });
  routes.get('/stacks/:name', async (request, response) => {
    const { store } = await managedCluster(host, request);
    const name = requireStack(store, pathOf(request, 'name'));
    response.json({ ...summary(store, name), ...contents(store, name) });
  });
  routes.put('/stacks/:name', async (request, response) => {
    response.json(await deploy(host, request));
  });
  routes.post('/stacks/:name/plan', async (request, response) => {
    const plan = deployPlanner(host, request, { isPreview: true });
    const cluster = await managedCluster(host, request);
    const planned = plan(cluster);
    response.json({ ...planned.answer, ...planOf(cluster, planned.changes, planned.answer) });
  });
  routes.post('/stacks/:name/remove/plan', async (request, response) => {
    const cluster = await managedCluster(host, request);
    response.json(stackPlanOf(cluster, removeStack(cluster.store, pathOf(request, 'name'))));
  });
  routes.delete('/stacks/:name', async (request, response) => {
    response.json(stackSummaryAnswer(await remove(host, request)));
  });
  return routes;
}

/**
 * Deploys the stack in one log entry, or not at all. With planVersion it does so only when the changes are still
 * those of that plan.
 */
async function deploy(host: ApiHost, request: Request): Promise<DeployAnswer> {
  const plan = deployPlanner(host, request);
  const version = query(request, 'planVersion');
  const { answer } = await commitPlanned(host, request, (cluster) => {
    const planned = plan(cluster);
    if (version !== '') requirePlan(planOf(cluster, planned.changes, planned.answer), version);
    return planned;
  });
  return answer;
}

/**
 * The store does not refuse a removal because a deploy has added objects since its plan. These objects are then left
 * without the stack's own object, which a deploy after the removal would have created again.
 */
async function remove(host: ApiHost, request: Request): Promise<StackSummary> {
  const name = pathOf(request, 'name');
  const first = await commitStackChanges(host, request, ({ store }) => removeStack(store, name));
  // What was added since is not part of the plan.
  if (query(request, 'planVersion') !== '') return first;
  const { summary: rest } = await commitPlanned(host, request, ({ store }) =>
    !stackObject(store, name) && hasParts(store, name)
      ? removeStack(store, name)
      : { changes: [], summary: undefined },
  );
  return { ...first, removed: [...first.removed, ...(rest?.removed ?? [])] };
}

export interface StackChanges {
  readonly changes: readonly Change[];
  readonly summary: StackSummary;
}

/** The response that shows what a rollback or removal would do. */
export function stackPlanOf(cluster: ManagedCluster, { changes, summary }: StackChanges): RemovalPlan {
  const answer = stackSummaryAnswer(summary);
  return { ...answer, ...removalPlanOf(cluster, changes, answer) };
}

/** Commits a rollback or removal. With planVersion it does so only when the changes are still those of that plan. */
export async function commitStackChanges(
  host: ApiHost,
  request: Request,
  plan: (cluster: ManagedCluster) => StackChanges,
): Promise<StackSummary> {
  const version = query(request, 'planVersion');
  const { summary } = await commitPlanned(host, request, (cluster) => {
    const planned = plan(cluster);
    if (version !== '') requirePlan(stackPlanOf(cluster, planned), version, 'try');
    return planned;
  });
  return summary;
}

interface PlannedDeploy {
  readonly changes: readonly Change[];
  readonly answer: DeployAnswer;
}

/** Reads the request, and returns the function that plans its deploy for the cluster's present state. */
function deployPlanner(
  host: ApiHost,
  request: Request,
  { isPreview = false } = {},
): (cluster: ManagedCluster) => PlannedDeploy {
  const name = pathOf(request, 'name');
  checkStackName(name);
  const body = readStack(jsonBody(request));
  const compiled = readCompiled(name, body);
  const credentials = registryAuthOf(request);
  const { caller } = scopeOf(request);
  return (cluster) => {
    const services = compiled.services.map((spec) => {
      const existing = cluster.store.find('service', 'name', spec.Name)[0];
      const given = body.Credentials?.[spec.Name] ?? credentials;
      return withCredentials(spec, given || storedCredentials(existing?.Spec));
    });
    const { changes, summary: named } = planStack(
      cluster.store,
      name,
      { ...compiled, services },
      body.Source,
      {
        prune: body.Prune === true,
        by: authorOf(request, cluster),
        limitedUser: caller.Stacks.length > 0 ? caller.Name : undefined,
        now: host.clock.now(),
        newId: idMaker(host),
        check: stackObjectChecks(cluster.store, isPreview),
      },
    );
    const warnings = [
      ...named.warnings,
      ...mountWarningsAfter(cluster.store, changes, services),
      ...services.flatMap((spec) => portAddressWarnings(cluster.store, spec)),
      ...services.flatMap((spec) => routeWarnings(cluster.store, spec)),
    ];
    return { changes, answer: stackSummaryAnswer({ ...named, warnings }) };
  };
}

function readCompiled(name: string, { Compiled, Source }: StackRequest): CompiledStack {
  const read = <T extends { Labels: Labels }>(
    part: keyof StackRequest['Compiled'],
    reader: (body: unknown, what: string) => T,
  ): T[] =>
    (Compiled[part] as unknown[]).map((body, index) => {
      const what = `Compiled.${part}[${index}]`;
      const spec = reader(body, what);
      if (spec.Labels[stackLabel] === name) return spec;
      throw new ShoalError('invalid-argument', `${what}.Labels: ${stackLabel} must be "${name}"`);
    });
  return {
    services: read('Services', (service, what) => withoutReplicas(readServiceSpec(service, what), service)),
    networks: read('Networks', readNetworkSpec),
    secrets: read('Secrets', readSecretSpec),
    configs: read('Configs', readConfigSpec),
    warnings: [],
    refusals: [],
    places: new Map(Object.entries(Compiled.Places ?? {})),
    source: Source,
  };
}

/** `spec` without the default number of replicas, where `body` has none: the stack's plan decides. */
function withoutReplicas(spec: ServiceSpec, body: unknown): ServiceSpec {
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

/** Names of all stacks, sorted: those with an object of their own, and those found in labels. */
function stackNames(view: View): string[] {
  const labelled = parts.flatMap((kind) =>
    view.list(kind).map((object) => (object.Spec.Labels as Labels)[stackLabel] ?? ''),
  );
  const withObject = view.list('stack').map((stack) => stack.Spec.Name);
  return [...new Set([...withObject, ...labelled])].filter((name) => name !== '').sort();
}

function requireStack(view: View, name: string): string {
  if (stackObject(view, name) || hasParts(view, name)) return name;
  throw new ShoalError('not-found', `stack ${name} not found`);
}

function hasParts(view: View, name: string): boolean {
  return parts.some((kind) => view.find(kind, 'stack', name).length > 0);
}

function stackObject(view: View, name: string): Stack | undefined {
  return view.find('stack', 'name', name)[0];
}

/** One line of the list. A stack without an ID was deployed by the docker CLI. */
function summary(view: View, name: string): Record<string, unknown> {
  const stack = stackObject(view, name);
  const { Source: _source, History: _history, Deployment: _present, ...withObject } = stack ?? {};
  return {
    ...withObject,
    Name: name,
    Orchestrator: 'Swarm',
    Services: view.find('service', 'stack', name).length,
    Networks: view.find('network', 'stack', name).length,
    Secrets: view.find('secret', 'stack', name).length,
    Configs: view.find('config', 'stack', name).length,
  };
}

/** The objects of a stack by id and name, with the stack's source and history. */
function contents(view: View, name: string): Record<string, unknown> {
  const stack = stackObject(view, name);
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
