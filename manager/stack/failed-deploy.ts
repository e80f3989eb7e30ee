/** Decides what follows a deployment's failure: which services go back, which stay, and whether an update is paused. In: the store and the failure. Out: changes. Pure. */
import type { NewId } from '../../proto/objects/ids.ts';
import type { Service, ServiceSpec, Stack } from '../../proto/objects/objects.ts';
import { isRollingOut } from '../../proto/objects/service.ts';
import { sameServiceSpec } from '../../proto/objects/spec-normalization.ts';
import type { DeploymentFailure, StackDeployment } from '../../proto/objects/stack.ts';
import { requireGrants } from '../../proto/options/privilege-grants.ts';
import { namesOfDependency, serviceOption } from '../../proto/options/service-options.ts';
import { isShoalError, ShoalError } from '../../proto/runtime/errors.ts';
import { refusalOfChanges } from '../model/access/change-rights.ts';
import { checkClusterSecrets } from '../model/access/cluster-secrets.ts';
import { findUser } from '../model/access/users.ts';
import type { Change } from '../model/change.ts';
import { hasRolledItselfBack } from '../model/judge/faults.ts';
import { describeOpened, keptProtection } from '../model/routes/kept-protection.ts';
import { askedNames, withAuthFor } from '../model/routes/route-auth.ts';
import { routeClaims } from '../model/routes/route-checks.ts';
import { managersAsAuthor, pauseChange } from '../model/services/service-changes.ts';
import { failureActionOf, hasData } from '../model/services/update-style.ts';
import type { View } from '../model/view.ts';
import { mayHaveStarted } from '../model/volumes/last-use.ts';
import { automaticTarget, withOutcome } from './deployments.ts';
import { planRollback } from './rollback.ts';
import { changedServices, type EarlierService, earlierServices } from './undone-deploys.ts';
import { servicesOfStack } from './verdict.ts';

export function afterFailure(
  view: View,
  stack: Stack,
  failure: DeploymentFailure,
  now: number,
  newId: NewId,
): Change[] {
  const [culprit] = view.find('service', 'name', failure.Service);
  const failed = (more: Partial<DeploymentFailure>) =>
    withOutcome(stack, { State: 'failed', ...failure, ...more });
  const stop = (more: Partial<DeploymentFailure>): Change[] => [
    { op: 'update', kind: 'stack', object: failed(more) },
    ...pause(view, culprit, failure),
  ];
  const { RollsBack, RollsBackByDefault, User } = stack.Deployment!;
  if (!RollsBack && !RollsBackByDefault) return stop({});
  const target = automaticTarget(stack);
  if (!target) return stop({ NoRollback: 'the stack has no good deployment to return to' });
  try {
    const all = earlierServices(view, stack, target, { isAutomatic: true });
    const { undone: chosen, staying } = RollsBack
      ? { undone: all, staying: [] }
      : defaultChoice(view, stack, culprit, all);
    const stays = staysOf(staying, target);
    if (chosen.length === 0 && staying.length > 0) return stop(stays);
    const { undone, guards, StaysProtected } = withProtectionKept(view, stack, chosen);
    const spared = [...staying, ...guards].map(({ Private }) => Private.RevisionID);
    const options = { by: managersAsAuthor.by, now, newId, isAutomatic: true, spared };
    const HasData = view.find('service', 'stack', stack.Spec.Name).some(({ Spec }) => hasData(Spec));
    const rolledBack = failed({
      IsRolledBack: true,
      ...(HasData && { HasData }),
      ...(StaysProtected.length > 0 && { StaysProtected }),
      ...stays,
    });
    const { changes } = planRollback(view, rolledBack, target, options, undone);
    checkRights(view, User, changes);
    const goesBack = undone.some(({ name }) => name === failure.Service);
    return goesBack ? changes : [...changes, ...pause(view, culprit, failure)];
  } catch (error) {
    if (!isShoalError(error)) throw error;
    return stop({ NoRollback: error.message });
  }
}

function staysOf(staying: readonly Service[], target: StackDeployment): Pick<DeploymentFailure, 'Stays'> {
  const Services = staying.map(({ Spec }) => Spec.Name);
  return Services.length > 0 ? { Stays: { Services, Target: target.Number! } } : {};
}

/** Throws a ShoalError with the reason if the default is to undo nothing. */
function defaultChoice(
  view: View,
  stack: Stack,
  culprit: Service | undefined,
  all: readonly EarlierService[],
): { undone: EarlierService[]; staying: Service[] } {
  const names = changedServices(view, stack);
  const name = culprit?.Spec.Name ?? '';
  if (!names.includes(name))
    throw new ShoalError('failed-precondition', `this deploy has not changed service ${name}`);
  const action = culprit?.Private.Careful?.HasFailureAction && culprit.Spec.UpdateConfig?.FailureAction;
  if (action && action !== 'rollback')
    throw new ShoalError('failed-precondition', `service ${name} has the failure action ${action}`);
  const changed = all.filter((one) => names.includes(one.name));
  const staying = changed.flatMap(({ existing, revision }) =>
    existing && mayHaveConvertedData(view, existing, revision?.Spec) ? existing : [],
  );
  // A service that stays could never start again without a dependency that the deploy has added.
  const needed = new Set(staying.flatMap(({ Spec }) => dependenciesOf(view, Spec)));
  const undone = changed.filter(
    ({ name, existing, revision }) => !staying.includes(existing!) && (revision || !needed.has(name)),
  );
  return { undone, staying };
}

interface ProtectedRollback {
  readonly undone: readonly EarlierService[];
  /** The services that the deploy has added, and that stay because a route's option `auth` needs them. */
  readonly guards: readonly Service[];
  readonly StaysProtected: readonly string[];
}

/** Amends a rollback so that it opens no route. Throws a ShoalError with the reason if that is impossible, or leaves nothing to undo. */
function withProtectionKept(view: View, stack: Stack, chosen: readonly EarlierService[]): ProtectedRollback {
  const { specs, kept, opened } = keptProtection(
    view,
    chosen.map(({ name, existing, revision }) => ({
      name,
      present: existing?.Spec,
      earlier: revision?.Spec,
    })),
  );
  if (opened.length > 0) throw new ShoalError('failed-precondition', describeOpened(opened));
  const restored = chosen.flatMap(({ name, revision }) => specs.get(name) ?? revision?.Spec ?? []);
  const untouched = servicesOfStack(view, stack.Spec.Name)
    .map(({ Spec }) => Spec)
    .filter(({ Name }) => !chosen.some(({ name }) => name === Name));
  const remaining = [...restored, ...untouched];
  const asked = [...askedNames(remaining)].flatMap((name) => view.find('service', 'name', name));
  const needed = new Set(asked.flatMap(({ Spec }) => [Spec.Name, ...dependenciesOf(view, Spec)]));
  // A new service can't stay if an earlier spec takes one of its routes back.
  const claims = new Set(restored.flatMap(routeClaims));
  const mayStay = ({ Spec }: Service) => !routeClaims(Spec).some((claim) => claims.has(claim));
  const guards = chosen.flatMap(({ name, existing, revision }) =>
    existing && !revision && kept.length > 0 && needed.has(name) && mayStay(existing) ? existing : [],
  );
  const undone = chosen
    .filter(({ existing }) => !guards.includes(existing!))
    .map(({ name, existing, revision }) => ({
      name,
      existing,
      revision: revision && { ...revision, Spec: withAuthFor(specs.get(name) ?? revision.Spec, remaining) },
    }));
  if (kept.length > 0 && undone.every(staysAsDeployed))
    throw new ShoalError('failed-precondition', describeOpened(kept));
  return { undone, guards, StaysProtected: kept };
}

function staysAsDeployed({ existing, revision }: EarlierService): boolean {
  if (!existing || !revision || hasRolledItselfBack(existing)) return false;
  return sameServiceSpec(existing.Spec, revision.Spec);
}

/** A job goes back without running, so it can do no harm. */
function mayHaveConvertedData(view: View, service: Service, earlier: ServiceSpec | undefined): boolean {
  if (service.JobStatus || !hasData(service.Spec)) return false;
  const imageOf = (spec: ServiceSpec | undefined) => spec?.TaskTemplate.ContainerSpec.Image;
  const image = imageOf(service.Spec);
  if (image === imageOf(earlier)) return false;
  return view
    .find('task', 'service', service.ID)
    .some((task) => imageOf(view.get('revision', task.RevisionID)?.Spec) === image && mayHaveStarted(task));
}

/** Includes indirect dependencies. */
function dependenciesOf(view: View, { Labels }: ServiceSpec, found = new Set<string>()): string[] {
  for (const name of serviceOption(Labels, 'dependsOn').flatMap((one) => namesOfDependency(Labels, one))) {
    if (found.has(name)) continue;
    found.add(name);
    for (const { Spec } of view.find('service', 'name', name)) dependenciesOf(view, Spec, found);
  }
  return [...found];
}

/** An update that leaves its failures to the judge would otherwise go on whenever its new task happens to run. */
function pause(view: View, service: Service | undefined, { Reason, TaskID }: DeploymentFailure): Change[] {
  if (!service || !isRollingOut(service) || failureActionOf(service) !== 'judge') return [];
  // A task with a closed port already runs, and would resume the update at once.
  const isRunning = view.get('task', TaskID)?.Status.State === 'running';
  return [pauseChange(service, Reason, isRunning ? undefined : TaskID)];
}

/** A rollback acts for the user who has deployed, and must not bring back what that user or the cluster may no longer have. */
function checkRights(view: View, userName: string | undefined, changes: readonly Change[]): void {
  checkClusterSecrets(view, changes);
  for (const change of changes)
    if (change.kind === 'service' && 'object' in change)
      requireGrants(view.cluster()?.Spec, change.object.Spec.Labels);
  if (userName === undefined) return;
  const user = findUser(view, 'name', userName);
  const refusal = user
    ? refusalOfChanges(view, user, changes)
    : `user ${userName}, who deployed it, was removed`;
  if (refusal) throw new ShoalError('permission-denied', refusal);
}
