/**
 * Gives names to the volumes that a service's image declares. In: tasks whose nodes have pulled the image, and wait before they
 * create the container. Out: the service and its revisions with the added mounts, and those tasks, which either continue or make
 * way for a task on the node that has the data. Each key is a service's id. Pure.
 */
import { imageOf } from '../../proto/images/resolution.ts';
import { asId, type ServiceId } from '../../proto/objects/ids.ts';
import type { Service, ServiceSpec, Task } from '../../proto/objects/objects.ts';
import { compareTaskStates, isAssigned, isLive } from '../../proto/objects/task-state.ts';
import { withDeclaredVolumes } from '../../proto/volumes/kept-volumes.ts';
import type { Change } from '../model/change.ts';
import { nothing, type Reconciler } from '../model/reconciler-interface.ts';
import type { View } from '../model/view.ts';
import { claimsOfSlot, claimsOfTask, volumeNamed } from '../model/volumes/claims.ts';
import { nodesWithData } from '../model/volumes/copies.ts';
import { keepsData } from '../model/volumes/rules.ts';

export const declaredVolumes: Reconciler = {
  name: 'declared volumes',
  keysFor: (event) => (event.kind === 'task' && isAsking(event.object) ? [event.object.ServiceID] : []),
  allKeys: (view) => view.list('service').flatMap((service) => (keepsData(service) ? service.ID : [])),
  reconcile(view, key) {
    const service = view.get('service', asId<ServiceId>(key));
    const asking = service && keepsData(service) && view.find('task', 'service', service.ID).find(isAsking);
    return asking ? { changes: answer(view, service, asking) } : nothing;
  },
};

/** Whether a task is on a node, and may still get other mounts. */
function isUnprepared(task: Task): boolean {
  const isEarly = compareTaskStates(task.Status.State, 'preparing') <= 0;
  return isEarly && isAssigned(task) && isLive(task) && !task.Private.Eviction;
}

function isAsking(task: Task): boolean {
  return task.Status.ImageVolumes !== undefined && !task.Private.HasImageVolumes && isUnprepared(task);
}

/**
 * The mounts are a part of what the user has deployed, so they make no new revision. All revisions with the image get them, because
 * revisions that differ in their mounts would replace each other's tasks.
 */
function answer(view: View, service: Service, asking: Task): Change[] {
  const image = imageOf(view.get('revision', asking.RevisionID)?.Spec ?? service.Spec);
  const completed = (spec: ServiceSpec) =>
    imageOf(spec) === image ? withDeclaredVolumes(spec, asking.Status.ImageVolumes ?? []) : spec;
  const changes: Change[] = [];
  const tasks = view.find('task', 'service', service.ID).filter(isUnprepared);
  for (const revision of view.find('revision', 'service', service.ID)) {
    const Spec = completed(revision.Spec);
    const isChanged = Spec !== revision.Spec;
    if (isChanged) changes.push({ op: 'update', kind: 'revision', object: { ...revision, Spec } });
    for (const task of tasks.filter(({ RevisionID }) => RevisionID === revision.ID))
      if (isChanged || task === asking) changes.push(continuation(view, task, Spec));
  }
  const Spec = completed(service.Spec);
  const PreviousSpec = service.PreviousSpec && completed(service.PreviousSpec);
  if (Spec === service.Spec && PreviousSpec === service.PreviousSpec) return changes;
  const object = { ...service, Spec, ...(PreviousSpec && { PreviousSpec }) };
  return [...changes, { op: 'update', kind: 'service', object }];
}

/** The scheduler placed the task without knowing these volumes, and an earlier service of that name may have left them elsewhere. */
function continuation(view: View, task: Task, spec: ServiceSpec): Change {
  const known = claimsOfTask(view, task);
  const isElsewhere = (name: string) => {
    const record = volumeNamed(view, name);
    const holders = record ? [record.NodeID] : nodesWithData(view, name).map(({ ID }) => ID);
    return holders.some((id) => id !== task.NodeID);
  };
  const left = claimsOfSlot(view, task, spec).find((name) => !known.includes(name) && isElsewhere(name));
  const Private: Task['Private'] = left
    ? {
        ...task.Private,
        Eviction: { Reason: `volume ${left} is on another node`, isForVolume: true, isUnprepared: true },
      }
    : { ...task.Private, HasImageVolumes: true };
  return { op: 'update', kind: 'task', object: { ...task, Private } };
}
