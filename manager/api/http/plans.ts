/** A plan describes what a request would do. A request that passes a plan's version is refused if its effect has changed since. */

import { createHash } from 'node:crypto';
import type { Request } from 'express';
import type { ActionPlan, Plan, RemovalPlan, ServicePreview } from '../../../proto/api/services.ts';
import type { NetworkId, SecretId } from '../../../proto/objects/ids.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import type { FieldChange } from '../../../proto/objects/service.ts';
import { changeLine, fieldChanges, shortened } from '../../../proto/objects/spec-diff.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { formatRoutes, routeLabel, routesOf } from '../../../proto/routes/route.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import { isAnonymous, mountsOf } from '../../../proto/volumes/kept-volumes.ts';
import type { Change } from '../../model/change.ts';
import { deployedStack } from '../../model/images/project-images.ts';
import { withVersions } from '../../model/services/config-secret-versions.ts';
import type { View } from '../../model/view.ts';
import { volumeNamed } from '../../model/volumes/claims.ts';
import { hasData } from '../../model/volumes/operations.ts';
import { withIds } from '../../stack/references.ts';
import type { ManagedCluster } from '../api-host.ts';
import { query } from './request.ts';

/** Describes the effect of an operation on a volume, or of removing an object that has no tasks. */
export interface Intent {
  /** Ids, versions or generations that distinguish these objects from later objects of the same name. They must contain no secrets. */
  readonly identity: unknown;
  readonly effects: readonly string[];
}

function versionOf(...parts: unknown[]): string {
  return createHash('sha256').update(JSON.stringify(parts)).digest('hex').slice(0, 16);
}

/** Throws if the request's plan version doesn't match the current plan. Each kind of plan has an error code that clients rely on. */
export function requireShownPlan(request: Request, makePlan: () => Plan | Intent): void {
  const shown = query(request, 'planVersion');
  if (shown === '') return;
  const plan = makePlan();
  if ('effects' in plan) {
    if (actionPlan(plan).Version === shown) return;
    throw new ShoalError(
      'conflict',
      'the plan is out of date, because the cluster has changed since it was shown. Nothing was done: check the new plan',
    );
  }
  if (plan.Version === shown) return;
  throw new ShoalError(
    'failed-precondition',
    `plan ${shown} is out of date: the cluster or the files have changed since it was shown, and the new plan is ${plan.Version}; check it and ${request.method === 'PUT' ? 'deploy' : 'try'} again`,
  );
}

/** Returns the plan for an action. `check` throws the error with which the action would be refused. */
export function actionPlan(intent: Intent, check: () => unknown = () => {}): ActionPlan {
  const plan = { Version: versionOf(intent.identity, intent.effects), Effects: intent.effects };
  try {
    check();
    return plan;
  } catch (error) {
    if (!isShoalError(error)) throw error;
    return { ...plan, Refusal: error.message };
  }
}

const maxNames = 10;

/** Returns a sentence that lists `names`, or nothing if `names` is empty. A long list is cut off and says how many names are omitted. */
export function about(names: readonly string[], sentence: (list: string) => string): string[] {
  const sorted = [...new Set(names)].sort();
  return sorted.length === 0 ? [] : [sentence(shortList(sorted, maxNames, maxNames))];
}

/**
 * Returns the plan for `changes`. `shown` is any other data that the client sees; it also affects the plan's version. If proposing the changes would
 * fail, throws the same error.
 */
export function buildPlan(cluster: ManagedCluster, changes: readonly Change[], shown: unknown): Plan {
  const Services = plannedServices(cluster, changes);
  const stable = Services.map(({ Replaced, Started, Changes: _, ...rest }) => ({
    ...rest,
    Replaced: Replaced.map(({ Task, Reason }) => [Task, Reason]),
    Started: Started.map(({ Task, Reason }) => [Task, Reason]),
  }));
  return { Version: planVersion(cluster.store, changes, shown, stable), Services };
}

/**
 * Like buildPlan, for a rollback or removal. The plan's version ignores tasks. Users need these actions most while tasks are crashing or being replaced,
 * and each task change would outdate the plan before they could confirm it.
 */
export function buildRemovalPlan(
  cluster: ManagedCluster,
  changes: readonly Change[],
  shown: unknown,
  removedStack?: string,
): RemovalPlan {
  const { store } = cluster;
  const removals = changes.filter((change) => change.op === 'remove');
  const services = removals.flatMap(({ kind, id }) =>
    kind === 'service' ? [store.get('service', id)!] : [],
  );
  const ofStack =
    removedStack === undefined ? [] : store.find('volume', 'stack', removedStack).filter(hasData);
  const names = [
    ...services.flatMap((service) => volumeNames(store, service)),
    ...ofStack.map(({ Spec }) => Spec.Name),
  ];
  const KeptVolumes = [...new Set(names)].map((Name) => {
    const node = volumeNamed(store, Name)?.Hostname;
    return { Name, ...(node && { Node: node }) };
  });
  const Services = plannedServices(cluster, changes);
  const Losses = services.flatMap(anonymousVolumes);
  if (removedStack !== undefined && deployedStack(store, removedStack))
    Losses.push(`the stored file and the history of stack ${removedStack}, so no rollback can bring it back`);
  return { Version: planVersion(store, changes, shown, removals), Services, Losses, KeptVolumes };
}

function anonymousVolumes({ Spec }: Service): string[] {
  return mountsOf(Spec)
    .filter(isAnonymous)
    .map(({ Target }) => `the anonymous volumes of service ${Spec.Name} at ${Target}, with their data`);
}

function volumeNames(view: View, { ID, Spec }: Service): string[] {
  const slots = [1, ...view.find('task', 'service', ID).flatMap(({ Slot }) => Slot ?? [])];
  return volumeMountsOf(Spec, ID).flatMap(({ scope, nameIn }) =>
    (scope === 'slot' ? slots : [1]).map(nameIn),
  );
}

/** The kinds of objects whose ids are in a service's spec. */
const referencedKinds = ['network', 'secret', 'config'];

function referencedOf(changes: readonly Change[]): Change[] {
  return changes.filter(({ kind, op }) => op === 'create' && referencedKinds.includes(kind));
}

/** Returns the fields that a plan would show for each service that `changes` update, by the service's name. */
export function updatedFields(view: View, changes: readonly Change[]): Record<string, FieldChange[]> {
  const referenced = referencedOf(changes);
  const specs = changes.flatMap((one) =>
    one.kind === 'service' && one.op === 'update' ? one.object.Spec : [],
  );
  const fieldsOf = (spec: ServiceSpec) =>
    differences(view, { Action: 'update', Name: spec.Name }, spec, referenced).map(shortened);
  return Object.fromEntries(specs.map((spec) => [spec.Name, fieldsOf(spec)]));
}

function plannedServices(cluster: ManagedCluster, changes: readonly Change[]): Plan['Services'] {
  const previews = changes.length === 0 ? [] : cluster.preview(changes);
  const specs = new Map(
    changes.flatMap((change) =>
      change.kind === 'service' && 'object' in change
        ? [[change.object.Spec.Name, change.object.Spec] as const]
        : [],
    ),
  );
  const referenced = referencedOf(changes);
  return previews.map((one) => {
    const fields = differences(cluster.store, one, specs.get(one.Name), referenced);
    return { ...one, Differences: fields.map(changeLine), Changes: fields.map(shortened) };
  });
}

function planVersion(view: View, changes: readonly Change[], shown: unknown, effects: unknown): string {
  const specs = changes.flatMap((change) =>
    change.kind === 'service' && 'object' in change ? [withoutCredentials(change.object.Spec)] : [],
  );
  // The version includes each service's current revision, so that it changes when a service is updated in the meantime.
  const base = changes.flatMap((change) => {
    if (change.kind !== 'service' || change.op === 'create' || change.op === 'merge') return [];
    const id = change.op === 'update' ? change.object.ID : change.id;
    return [view.get('service', id)?.Private.RevisionID];
  });
  // Secret data is excluded from the version, because whoever sees the version could use it to test guesses of the data.
  const contents = changes.flatMap((change) =>
    change.kind === 'config' && change.op === 'create' ? [change.object.Spec.Data] : [],
  );
  return versionOf(shown, effects, specs, base, contents);
}

function differences(
  view: View,
  preview: Pick<ServicePreview, 'Action' | 'Name'>,
  next: ServiceSpec | undefined,
  changes: readonly Change[],
): FieldChange[] {
  const Added = routesOf(next?.Labels ?? {}).map((route) => formatRoutes([route]));
  if (preview.Action === 'create' && Added.length > 0)
    return [{ Field: `Labels.${routeLabel}`, Removed: [], Added }];
  if (preview.Action !== 'update') return [];
  const before = view.find('service', 'name', preview.Name)[0];
  // Objects that these changes create get new ids each time they are planned, so their ids must not affect the version.
  const createdIds = changes.flatMap((change) =>
    change.op === 'create' && (change.kind === 'secret' || change.kind === 'config')
      ? [[change.object.ID as string, 'a new version' as SecretId] as const]
      : [],
  );
  if (!next || !before) return [];
  const after = withVersions(next, new Map(createdIds));
  return fieldChanges(withNetworkNames(view, changes, before.Spec), withNetworkNames(view, changes, after));
}

function withNetworkNames(view: View, changes: readonly Change[], spec: ServiceSpec): ServiceSpec {
  const created = changes.flatMap((one) =>
    one.kind === 'network' && one.op === 'create' ? [one.object] : [],
  );
  const Networks = (spec.TaskTemplate.Networks ?? []).map((one) => {
    const network =
      created.find(({ ID }) => ID === one.Target) ?? view.get('network', one.Target as NetworkId);
    return { ...one, Target: network?.Spec.Name ?? one.Target };
  });
  return { ...spec, TaskTemplate: { ...spec.TaskTemplate, Networks } };
}

/** Keeps the fields in the order in which the client sent them, so that equal files produce equal text. */
function withoutCredentials(spec: ServiceSpec): ServiceSpec {
  const { PullOptions: _secret, ...ContainerSpec } = spec.TaskTemplate.ContainerSpec;
  return withoutIds({ ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } });
}

/** Removes ids from a spec, because objects that the changes create get new ids each time they are planned. */
function withoutIds(spec: ServiceSpec): ServiceSpec {
  const blank = withIds(spec, () => '');
  return { ...blank, TaskTemplate: { ...blank.TaskTemplate, Networks: [] } };
}
