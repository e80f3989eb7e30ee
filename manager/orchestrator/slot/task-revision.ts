/**
 * Chooses the revision of a slot's next task, normally the service's current revision. While an update is paused, slots that are not updated yet keep
 * their revision, because the new revision is known to fail.
 */

import type { Service, ServiceRevision, Task } from '../../../proto/objects/objects.ts';
import { isPaused } from '../../../proto/objects/service.ts';
import { currentTask } from '../../../proto/objects/task-state.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import { differenceTest } from '../../model/services/dirty-task.ts';
import { firstMissing, referencesOf } from '../../model/services/object-references.ts';
import { slotKey } from '../../model/tables.ts';
import type { View } from '../../model/view.ts';
import { lastStartedTask } from '../../model/volumes/last-use.ts';
import type { Slot } from './slot.ts';

export type TaskRevision = Pick<ServiceRevision, 'ID' | 'Spec'>;

interface Candidate extends TaskRevision {
  hasContainerOf(task: Task): boolean;
}

/** Returns a function that chooses the revision for a slot of `service`. The function compares each pair of revisions only once. */
export function revisionChoice(view: View, service: Service): (place: Slot['place']) => TaskRevision {
  const current = { ID: service.Private.RevisionID, Spec: service.Spec };
  if (!isPaused(service)) return () => current;
  let candidates: Candidate[] | undefined;
  return (place) => {
    const tasks = view.find('task', 'slot', slotKey({ ServiceID: service.ID, ...place }));
    const last = lastStartedTask(tasks) ?? currentTask(tasks);
    if (!last) return current;
    candidates ??= [current, ...usableRevisions(view, service)].map((one) => candidateOf(view, one));
    // A global service's slot can't move to another node, so the revision's constraints must match the slot's node.
    const node = view.get('node', place.NodeID);
    const fitsNode = ({ Spec }: TaskRevision) =>
      !node || matchesConstraints(parseConstraints(Spec.TaskTemplate.Placement?.Constraints), node);
    return candidates.find((one) => one.hasContainerOf(last) && fitsNode(one)) ?? current;
  };
}

/**
 * Returns the revisions whose networks, secrets and configs still exist. The newest comes first, because it may have a digest or constraints that the
 * task's own revision lacks.
 */
function usableRevisions(view: View, service: Service): ServiceRevision[] {
  return view
    .find('revision', 'service', service.ID)
    .filter(({ Spec }) => firstMissing(view, referencesOf(Spec)) === undefined)
    .sort((left, right) => right.Number - left.Number);
}

function candidateOf(view: View, { ID, Spec }: TaskRevision): Candidate {
  const differenceOf = differenceTest(view, Spec);
  return { ID, Spec, hasContainerOf: (task) => differenceOf(task) !== 'container' };
}
