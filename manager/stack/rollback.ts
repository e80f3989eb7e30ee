/**
 * Rolls a stack back to an earlier deployment in one log entry: its services get their earlier revisions, and
 * services that were added since then are removed. Networks, secrets and configs stay unchanged; those that an
 * earlier revision needs must still exist.
 */

import type { NewId, RevisionId } from '../../proto/objects/ids.ts';
import type { Service, ServiceSpec } from '../../proto/objects/objects.ts';
import { sameServiceSpec } from '../../proto/objects/spec-normalization.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Change } from '../model/change.ts';
import { deployedStack } from '../model/images/project-images.ts';
import { describePortConflict } from '../model/networks/conflicts.ts';
import { firstMissing, referencesOf } from '../model/services/object-references.ts';
import { withCurrentCredentials } from '../model/services/pull-credentials.ts';
import { withCurrentReplicas } from '../model/services/replica-count.ts';
import { createServiceChanges, updateServiceChanges } from '../model/services/service-changes.ts';
import type { View } from '../model/view.ts';
import { deploymentsOf, emptySummary, type StackChanges, withDeployment } from './deployments.ts';

export interface RollbackOptions {
  readonly by: string;
  /** The current time, in ms since the epoch. */
  readonly now: number;
  readonly newId: NewId;
}

/**
 * The changes that roll stack `name` back to deployment `to`. Throws ShoalError 'not-found' when the stack or the
 * deployment is not stored, and 'failed-precondition' when something that it needs no longer exists.
 */
export function rollBackStack(view: View, name: string, to: number, options: RollbackOptions): StackChanges {
  const stack = deployedStack(view, name);
  if (!stack)
    throw new ShoalError(
      'not-found',
      `stack ${name} was not deployed by shoal, so its deployments are not stored: roll back its services one by one (service history, service rollback --to)`,
    );
  const target = deploymentsOf(stack).find((one) => one.Number === to);
  if (!target) {
    const known = deploymentsOf(stack).map((one) => one.Number);
    throw new ShoalError(
      'not-found',
      `stack ${name} has no deployment ${to}; available deployments: ${known.join(', ') || 'none'}`,
    );
  }
  const author = { by: options.by, what: `stack rollback to ${to}` };
  const specs = (target.Revisions ?? []).map((id) => specOf(view, name, to, id));
  const changes: Change[] = [];
  const revisions: RevisionId[] = [];
  const summary = emptySummary();
  for (const earlier of specs) {
    const existing = view.find('service', 'name', earlier.Name)[0];
    const spec = existing
      ? withCurrentCredentials(existing, withCurrentReplicas(existing, earlier))
      : earlier;
    if (existing && sameServiceSpec(existing.Spec, spec)) {
      summary.unchanged.push({ kind: 'service', name: spec.Name });
      revisions.push(existing.Private.RevisionID);
      continue;
    }
    checkNeeds(view, spec, existing);
    const next = existing
      ? updateServiceChanges(view, existing, { spec }, options.now, options.newId, author)
      : createServiceChanges(spec, options.now, options.newId, author);
    changes.push(...next.changes);
    revisions.push(next.service.Private.RevisionID);
    summary[existing ? 'updated' : 'created'].push({ kind: 'service', name: spec.Name });
  }
  const kept = new Set(specs.map((spec) => spec.Name));
  const surplus = view.find('service', 'stack', name).filter((service) => !kept.has(service.Spec.Name));
  for (const { ID, Spec } of surplus) {
    changes.push({ op: 'remove', kind: 'service', id: ID });
    summary.removed.push({ kind: 'service', name: Spec.Name });
  }
  if (changes.length > 0) {
    const object = withDeployment(stack, target.Source, { ...author, now: options.now, revisions });
    changes.push({ op: 'update', kind: 'stack', object });
  }
  return { changes, summary };
}

function specOf(view: View, stack: string, to: number, id: RevisionId): ServiceSpec {
  const revision = view.get('revision', id);
  if (!revision) {
    throw new ShoalError(
      'failed-precondition',
      `stack ${stack}: a service revision of deployment ${to} is no longer stored`,
    );
  }
  return revision.Spec;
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
}
