/**
 * Rolls a stack back to an earlier deployment in one log entry: the services that later deployments have changed get their earlier specs, and those
 * that they have added are removed. Networks, secrets and configs stay unchanged; those that an earlier spec needs must still exist.
 */

import type { NewId, RevisionId, ServiceId } from '../../proto/objects/ids.ts';
import {
  type Service,
  type ServiceRevision,
  type ServiceSpec,
  type Stack,
  stackLabel,
} from '../../proto/objects/objects.ts';
import { sameServiceSpec } from '../../proto/objects/spec-normalization.ts';
import type { StackDeployment } from '../../proto/objects/stack.ts';
import { cronOptions } from '../../proto/options/service-options.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import type { Change } from '../model/change.ts';
import { deployedStack } from '../model/images/project-images.ts';
import { stackByLabel } from '../model/kinds/kind.ts';
import { describePortConflict } from '../model/networks/conflicts.ts';
import { describeRouteConflict } from '../model/routes/route-checks.ts';
import { firstMissing, referencesOf } from '../model/services/object-references.ts';
import { withCurrentCredentials } from '../model/services/pull-credentials.ts';
import { withCurrentReplicas } from '../model/services/replica-count.ts';
import {
  createServiceChanges,
  deployedByShoal,
  type ServiceChanges,
  updateServiceChanges,
} from '../model/services/service-changes.ts';
import { slotStates } from '../model/services/slot-states.ts';
import { carefulAfter } from '../model/services/update-style.ts';
import type { View } from '../model/view.ts';
import {
  deploymentsOf,
  emptySummary,
  lastGoodDeployment,
  type StackChanges,
  withDeployment,
} from './deployments.ts';
import { type EarlierService, earlierServices } from './undone-deploys.ts';

export interface RollbackOptions {
  readonly by: string;
  /** The current time, in ms since the epoch. */
  readonly now: number;
  readonly newId: NewId;
  /** Whether jobs run again with their earlier spec. By default they don't, because an old migration often fails on the new schema. */
  readonly runsJobs?: boolean;
  /** Whether the managers undo a failed deployment. */
  readonly isAutomatic?: boolean;
  /** See StackDeployment.Spared. */
  readonly spared?: readonly RevisionId[];
}

/**
 * The changes that roll stack `name` back to deployment `to`, or to the last good one. Throws ShoalError 'not-found' when the stack or the
 * deployment is not stored, and 'failed-precondition' when something that it needs no longer exists.
 */
export function rollBackStack(
  view: View,
  name: string,
  to: number | undefined,
  options: RollbackOptions,
): StackChanges {
  const stack = deployedStack(view, name);
  if (!stack)
    throw new ShoalError(
      'not-found',
      `stack ${name} was not deployed by shoal, so its deployments are not stored: roll back its services one by one (service history, service rollback --to)`,
    );
  const target =
    to === undefined ? lastGoodDeployment(stack) : deploymentsOf(stack).find((one) => one.Number === to);
  if (target) return planRollback(view, stack, target, options);
  const known = deploymentsOf(stack).flatMap((one) => one.Number ?? []);
  const lack =
    to === undefined
      ? 'earlier deployment that is known to be good, so choose one with --to'
      : `deployment ${to}`;
  throw new ShoalError(
    'not-found',
    `stack ${name} has no ${lack}; available deployments: ${known.join(', ') || 'none'}`,
  );
}

export function planRollback(
  view: View,
  stack: Stack,
  target: StackDeployment,
  options: RollbackOptions,
  services: readonly EarlierService[] = earlierServices(view, stack, target, options),
): StackChanges {
  const what = `stack rollback to ${(options.isAutomatic && target.SameAs) || target.Number}`;
  const changes: Change[] = [];
  const revisions: RevisionId[] = [];
  const summary = emptySummary();
  for (const { name, existing, revision } of services) {
    if (revision) {
      const next = restoreService(view, revision, existing, what, options);
      changes.push(...(next?.changes ?? []));
      revisions.push((next?.service ?? existing!).Private.RevisionID);
      summary[!next ? 'unchanged' : existing ? 'updated' : 'created'].push({ kind: 'service', name });
    } else if (existing) {
      changes.push({ op: 'remove', kind: 'service', id: existing.ID });
      summary.removed.push({ kind: 'service', name });
    }
  }
  if (changes.length === 0)
    summary.warnings.push(
      `no deploy since deployment ${target.Number} has left a change to undo. To undo a "service update", use "${shoal} service rollback"`,
    );
  if (changes.length > 0 || options.isAutomatic) {
    const deployment = { ...options, what, changes, revisions, returnsTo: target.Number };
    changes.push({
      op: 'update',
      kind: 'stack',
      object: withDeployment(view, stack, target.Source, deployment),
    });
  }
  return { changes, summary };
}

/** Returns undefined if the service needs no change. */
function restoreService(
  view: View,
  revision: ServiceRevision,
  existing: Service | undefined,
  what: string,
  { by, now, newId, runsJobs, isAutomatic }: RollbackOptions,
): ServiceChanges | undefined {
  const spec = existing
    ? withCurrentCredentials(existing, withCurrentReplicas(existing, revision.Spec))
    : revision.Spec;
  const skips = (service: Service) => !runsJobs && runsWhenChanged(service);
  if (existing && sameServiceSpec(existing.Spec, spec) && !(skips(existing) && !hasCompleted(view, existing)))
    return undefined;
  checkNeeds(view, spec, existing);
  // In a rollback, unlike in an update, a service never goes back to the failed spec by itself, and a scheduled job doesn't run.
  const isRollback =
    existing?.ID === revision.ServiceID && (isAutomatic || (!runsJobs && existing.JobStatus));
  const update = isRollback ? { rollbackTo: revision.ID, amended: revision.Spec } : { spec };
  const next = existing
    ? updateServiceChanges(view, existing, update, now, newId, { by, what })
    : createServiceChanges(spec, now, newId, { by, what });
  const { UpdateStatus, JobStatus, Private } = next.service;
  const Careful = carefulAfter(view, existing, spec);
  const service: Service = {
    ...next.service,
    ...(isRollback && UpdateStatus && { UpdateStatus: { ...UpdateStatus, Message: what } }),
    Private: {
      ...Private,
      Careful,
      ...(skips(next.service) && { SkippedRun: JobStatus!.JobIteration.Index }),
    },
  };
  const isOfService = (change: Change) => change.kind === 'service';
  return {
    service,
    changes: next.changes.map((change) =>
      isOfService(change) ? deployedByShoal({ ...change, object: service } as Change) : change,
    ),
  };
}

function runsWhenChanged({ JobStatus, Spec }: Service): boolean {
  return JobStatus !== undefined && cronOptions(Spec.Labels) === undefined;
}

function hasCompleted(view: View, job: Service): boolean {
  return slotStates(view, job).every(({ task }) => task.Status.State === 'complete');
}

function checkNeeds(view: View, spec: ServiceSpec, existing: Service | undefined): void {
  const missing = firstMissing(view, referencesOf(spec));
  if (missing) {
    throw new ShoalError(
      'failed-precondition',
      `the earlier revision of service ${spec.Name} needs ${missing.kind} ${missing.name}, which was removed`,
    );
  }
  const conflict = describePortConflict(view, spec, existing?.ID);
  if (conflict) throw new ShoalError('invalid-argument', conflict);
  // Within the stack, the same entry may pass a route on to another service.
  const isForeign = (id: string) =>
    stackByLabel(view.get('service', id as ServiceId)!) !== spec.Labels[stackLabel];
  const taken = describeRouteConflict(view, spec, existing?.ID ?? '', isForeign);
  if (taken) throw new ShoalError('taken', taken);
}
