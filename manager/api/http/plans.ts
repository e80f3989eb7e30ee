/** Plans: what a change would do, and a version by which a later deploy can require that it still does the same. */

import { createHash } from 'node:crypto';
import type { Plan, RemovalPlan, ServicePreview } from '../../../proto/api/services.ts';
import type { NetworkId, SecretId } from '../../../proto/objects/ids.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Change } from '../../model/change.ts';
import { withVersions } from '../../model/services/config-secret-versions.ts';
import { differencesOf } from '../../model/services/spec-diff.ts';
import type { View } from '../../model/view.ts';
import { volumeNamed } from '../../model/volumes/claims.ts';
import { withIds } from '../../stack/references.ts';
import type { ManagedCluster } from '../api-host.ts';

const versionLength = 16;

/**
 * The plan for `changes`. `shown` is what else the client sees, and is part of the version. Throws the error that a
 * proposal of the changes would end with.
 */
export function planOf(cluster: ManagedCluster, changes: readonly Change[], shown: unknown): Plan {
  const Services = plannedServices(cluster, changes);
  const stable = Services.map(({ Replaced, Started, ...rest }) => ({
    ...rest,
    Replaced: Replaced.map(({ Task, Reason }) => [Task, Reason]),
    Started: Started.map(({ Task, Reason }) => [Task, Reason]),
  }));
  return { Version: planVersion(cluster.store, changes, shown, stable), Services };
}

/**
 * As planOf, for a rollback or removal. Its version does not depend on tasks: these are needed most while tasks crash
 * or an update replaces them, and such a plan would be out of date before it could be confirmed.
 */
export function removalPlanOf(
  cluster: ManagedCluster,
  changes: readonly Change[],
  shown: unknown,
): RemovalPlan {
  const { store } = cluster;
  const removals = changes.filter((change) => change.op === 'remove');
  const services = removals.flatMap(({ kind, id }) =>
    kind === 'service' ? [store.get('service', id)!] : [],
  );
  const KeptVolumes = [...new Set(services.flatMap((service) => volumeNames(store, service)))].map((Name) => {
    const node = volumeNamed(store, Name)?.Hostname;
    return { Name, ...(node && { Node: node }) };
  });
  const Services = plannedServices(cluster, changes);
  return { Version: planVersion(store, changes, shown, removals), Services, KeptVolumes };
}

function volumeNames(view: View, { ID, Spec }: Service): string[] {
  const slots = [1, ...view.find('task', 'service', ID).flatMap(({ Slot }) => Slot ?? [])];
  return volumeMountsOf(Spec, ID).flatMap(({ scope, nameIn }) =>
    (scope === 'slot' ? slots : [1]).map(nameIn),
  );
}

function plannedServices(cluster: ManagedCluster, changes: readonly Change[]): Plan['Services'] {
  const previews = changes.length === 0 ? [] : cluster.preview(changes);
  return previews.map((one) => ({ ...one, Differences: differences(cluster.store, one, changes) }));
}

function planVersion(view: View, changes: readonly Change[], shown: unknown, effects: unknown): string {
  const specs = changes.flatMap((change) =>
    change.kind === 'service' && 'object' in change ? [withoutCredentials(change.object.Spec)] : [],
  );
  // The revisions that the changes start from: a service that was changed in the meantime has another one.
  const base = changes.flatMap((change) => {
    if (change.kind !== 'service' || change.op === 'create' || change.op === 'merge') return [];
    const id = change.op === 'update' ? change.object.ID : change.id;
    return [view.get('service', id)?.Private.RevisionID];
  });
  // The data of secrets stays out of the version: whoever sees it could test guesses of the data against it.
  const contents = changes.flatMap((change) =>
    change.kind === 'config' && change.op === 'create' ? [change.object.Spec.Data] : [],
  );
  const digest = createHash('sha256').update(JSON.stringify([shown, effects, specs, base, contents]));
  return digest.digest('hex').slice(0, versionLength);
}

/** Throws 'failed-precondition' when the plan is no longer the one of `version`. */
export function requirePlan(plan: Plan, version: string, verb = 'deploy'): void {
  if (plan.Version === version) return;
  throw new ShoalError(
    'failed-precondition',
    `plan ${version} is out of date: the cluster or the files have changed since it was shown, and the new plan is ${plan.Version}; check it and ${verb} again`,
  );
}

function differences(view: View, preview: ServicePreview, changes: readonly Change[]): string[] {
  if (preview.Action !== 'update') return [];
  const next = changes.find(
    (change) =>
      change.kind === 'service' && change.op === 'update' && change.object.Spec.Name === preview.Name,
  ) as { readonly object: { readonly Spec: ServiceSpec } } | undefined;
  const before = view.find('service', 'name', preview.Name)[0];
  // Ids of objects that the same entry creates are made anew each time.
  const createdIds = changes.flatMap((change) =>
    change.op === 'create' && (change.kind === 'secret' || change.kind === 'config')
      ? [[change.object.ID as string, 'a new version' as SecretId] as const]
      : [],
  );
  if (!next || !before) return [];
  const after = withVersions(next.object.Spec, new Map(createdIds));
  return differencesOf(withNetworkNames(view, changes, before.Spec), withNetworkNames(view, changes, after));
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

/** Keeps the order of the stored fields, which is the client's: equal files give equal text. */
function withoutCredentials(spec: ServiceSpec): ServiceSpec {
  const { PullOptions: _secret, ...ContainerSpec } = spec.TaskTemplate.ContainerSpec;
  return withoutIds({ ...spec, TaskTemplate: { ...spec.TaskTemplate, ContainerSpec } });
}

/** Ids of objects that the same entry creates are made anew each time. */
function withoutIds(spec: ServiceSpec): ServiceSpec {
  const blank = withIds(spec, () => '');
  return { ...blank, TaskTemplate: { ...blank.TaskTemplate, Networks: [] } };
}
