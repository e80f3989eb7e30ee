/** Decides which services to reconcile again because one of their dependencies changed. */

import type { Service, ServiceMode } from '../../proto/objects/objects.ts';
import { isActive } from '../../proto/objects/task-state.ts';
import { sidecarOf } from '../model/network-groups.ts';
import { dependentsOf, isResponsive } from '../model/services/dependencies.ts';
import type { StoreEvent } from '../model/store-event.ts';
import { modeName } from '../model/tables.ts';
import type { View } from '../model/view.ts';

/** Returns the ids of the services in `mode` whose wait for dependencies may be over after `event`. */
export function servicesToWake(event: StoreEvent, view: View, mode: keyof ServiceMode): string[] {
  return affectedServices(event, view)
    .filter((service) => modeName(service.Spec.Mode) === mode)
    .map((service) => service.ID);
}

function affectedServices(event: StoreEvent, view: View): readonly Service[] {
  switch (event.kind) {
    case 'service':
      return dependentsOf(view, event.object);
    case 'task': {
      const { object, previous } = event;
      // A guest that finds no node may need its sidecar to move.
      const waiting = object.Status.State === 'pending' ? view.get('service', object.ServiceID) : undefined;
      const sidecar = waiting && sidecarOf(view, waiting.Spec);
      if (sidecar) return [sidecar, ...dependentsOf(view, waiting)];
      const hasChanged =
        object.Status.State !== previous?.Status.State ||
        object.Status.Setbacks !== previous.Status.Setbacks ||
        object.Status.ContainerStatus?.PID !== previous.Status.ContainerStatus?.PID;
      const counts = ['starting', 'running', 'complete'].includes(object.Status.State);
      const mayUnblock = (hasChanged && counts) || willNotRun(event);
      const service = mayUnblock ? view.get('service', object.ServiceID) : undefined;
      return service ? dependentsOf(view, service) : [];
    }
    case 'node': {
      const { object, previous } = event;
      const isBack = isResponsive(object) && !(previous && isResponsive(previous));
      // Moved tasks wait until their dependencies on drained nodes have moved too, or until those nodes are no longer drained.
      const stays = previous?.Spec.Availability === 'drain' && object.Spec.Availability !== 'drain';
      const hostAnswers = object.Status.IsHostUp && !previous?.Status.IsHostUp;
      if (!isBack && !stays && !hostAnswers) return [];
      const ids = new Set(view.find('task', 'node', object.ID).map((task) => task.ServiceID));
      return [...ids].flatMap((id) => {
        const service = view.get('service', id);
        return service ? dependentsOf(view, service) : [];
      });
    }
    default:
      return [];
  }
}

/** Whether a task will never run again. Tasks that are being moved then stop waiting for it. */
function willNotRun({ op, object, previous }: Extract<StoreEvent, { kind: 'task' }>): boolean {
  if (op === 'remove') return true;
  const isStopped = !isActive(object);
  const hasChanged = object.DesiredState !== previous?.DesiredState;
  return (isStopped && hasChanged) || (Boolean(object.Status.Err) && !previous?.Status.Err);
}
