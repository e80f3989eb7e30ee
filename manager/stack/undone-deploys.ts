/**
 * Finds what a rollback has to change. In: a stack, and the deployment to return to. Out: the earlier spec of each service that a later deployment has
 * changed. Other services, and changes that were made outside of deploys, are not the rollback's business. Pure.
 */
import type { RevisionId } from '../../proto/objects/ids.ts';
import type { Service, ServiceRevision, ServiceSpec, Stack } from '../../proto/objects/objects.ts';
import type { StackDeployment } from '../../proto/objects/stack.ts';
import { routeLabel } from '../../proto/routes/route.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { hasRolledItselfBack } from '../model/judge/faults.ts';
import { withLaterChanges } from '../model/services/later-changes.ts';
import { isOnlyForced } from '../model/services/update-style.ts';
import type { View } from '../model/view.ts';
import { deploymentsOf } from './deployments.ts';
import { isAsDeployed } from './verdict.ts';

/** What one deployment did to one service. A revision is missing if it created or removed the service. */
interface Step {
  readonly name: string;
  readonly before: ServiceRevision | undefined;
  readonly after: ServiceRevision | undefined;
}

export interface EarlierService {
  readonly name: string;
  readonly existing: Service | undefined;
  /** Has the ID of the earlier revision, and the spec to return to. It is undefined if the service did not exist. */
  readonly revision: ServiceRevision | undefined;
}

/** The managers leave a service as it is if somebody has changed it since its deploy. A user who asks for a rollback gives up such a change. */
export function earlierServices(
  view: View,
  stack: Stack,
  target: StackDeployment,
  { isAutomatic = false },
): EarlierService[] {
  const stepsByName = Map.groupBy(stepsSince(view, stack, target), ({ name }) => name);
  return [...stepsByName].flatMap(([name, steps]) => {
    const [existing] = view.find('service', 'name', name);
    const has = (spec: ServiceSpec | undefined, revision: ServiceRevision | undefined) =>
      existing && spec && revision && isAsDeployed({ ...existing, Spec: spec }, revision.Spec);
    let earlier: EarlierService | undefined;
    for (const { before, after } of steps) {
      const spec = earlier ? earlier.revision?.Spec : existing?.Spec;
      // Somebody has removed the service, or has created another one with its name.
      if ((spec === undefined) !== (after === undefined)) break;
      const hasGoneBack =
        existing &&
        hasRolledItselfBack(existing) &&
        has(spec && before && withRoutesOf(before.Spec, spec), before);
      if (isAutomatic && existing && after && !has(spec, after) && !hasGoneBack) break;
      const revision = before && { ...before, Spec: withLaterChanges(view, before.Spec, after?.Spec, spec) };
      earlier = { name, existing, revision };
    }
    return earlier ?? [];
  });
}

/** A service's own rollback keeps the protection of its routes, so those may differ from the earlier ones. */
function withRoutesOf(earlier: ServiceSpec, spec: ServiceSpec): ServiceSpec {
  const routes = earlier.Labels[routeLabel];
  return routes === undefined ? spec : { ...spec, Labels: { ...spec.Labels, [routeLabel]: routes } };
}

/** Returns the names of the services that the current deployment has changed. */
export function changedServices(view: View, stack: Stack): string[] {
  const steps = stack.History[0] ? stepsSince(view, stack, stack.History[0]) : [];
  return steps.flatMap(({ name, before, after }) =>
    before && after && isOnlyForced(before.Spec, after.Spec) ? [] : name,
  );
}

/** The newest step comes first. */
function stepsSince(view: View, stack: Stack, target: StackDeployment): Step[] {
  const deployments = deploymentsOf(stack);
  const undone = deployments.slice(
    0,
    deployments.findIndex(({ Number: number }) => number === target.Number),
  );
  return undone.flatMap((deployment, index) => {
    const previous = deployments[index + 1]!;
    // The history may have dropped the deployments between the two, which are then undone together with this one.
    const isNext = deployment.Number === previous.Number! + 1;
    const beforeIds = (isNext && deployment.Before) || (previous.Revisions ?? []);
    const afterIds = deployment.Revisions ?? [];
    const byName = (ids: readonly RevisionId[], others: readonly RevisionId[]) => {
      const differing = ids.filter((id) => !others.includes(id)).map((id) => revisionOf(view, stack, id));
      return new Map(differing.map((revision) => [revision.Spec.Name, revision]));
    };
    const [before, after] = [byName(beforeIds, afterIds), byName(afterIds, beforeIds)];
    const names = new Set([...before.keys(), ...after.keys()]);
    return [...names].map((name) => ({ name, before: before.get(name), after: after.get(name) }));
  });
}

function revisionOf(view: View, stack: Stack, id: RevisionId): ServiceRevision {
  const revision = view.get('revision', id);
  if (revision) return revision;
  throw new ShoalError(
    'failed-precondition',
    `stack ${stack.Spec.Name}: an earlier revision of one of its services is no longer stored, so deploy the earlier files instead`,
  );
}
