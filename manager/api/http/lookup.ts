/** Finds objects by what users type: a full id, then a full name, then an id prefix. The order and the messages match Docker. */

import { ShoalError } from '../../../proto/runtime/errors.ts';
import { docker } from '../../../proto/syntax/recommended-commands.ts';
import type { IdOf, Kind, ObjectOf } from '../../model/tables.ts';
import type { View } from '../../model/view.ts';
import type { ManagedCluster } from '../api-host.ts';

/** Throws ShoalError 'not-found', or 'invalid-argument' when several objects match. */
export function lookup<K extends Kind>(view: View, kind: K, input: string): ObjectOf[K] {
  const found = search(view, kind, input);
  if (found.length === 1) return found[0]!;
  if (found.length === 0) throw new ShoalError('not-found', `${kind} ${input} not found`);
  throw new ShoalError('invalid-argument', `${kind} ${input} is ambiguous (${found.length} matches found)`);
}

/** Returns the IDs of a stack's services. If `selection` has IDs, separated by commas, only those count. Throws 'not-found' when none is left. */
export function stackServiceIds(view: View, stack: string, selection: string): IdOf<'service'>[] {
  const selected = new Set(selection.split(','));
  const ids = view
    .find('service', 'stack', stack)
    .map(({ ID }) => ID)
    .filter((id) => selection === '' || selected.has(id));
  if (ids.length === 0) throw new ShoalError('not-found', `stack ${stack} has no such services`);
  return ids;
}

export function clusterObject(view: View): ObjectOf['cluster'] {
  const cluster = view.cluster();
  if (!cluster) throw new ShoalError('unavailable', 'the cluster is being set up; try again in a second');
  return cluster;
}

/** Returns the objects that match `input`. */
export function search<K extends Kind>(view: View, kind: K, input: string): ObjectOf[K][] {
  if (input === '') return [];
  const exact = view.get(kind, input as IdOf<K>);
  if (exact) return [exact];
  const named = kind === 'task' ? [] : view.find(kind, 'name', input);
  if (named.length > 0) return named;
  return view.list(kind).filter((object) => object.ID.startsWith(input));
}

/**
 * Finds a task by its id, an id prefix, or its name. A name is `web.3`, or `web.HOSTNAME` or `web.NODEID` for a global service. The task's id may be
 * appended, as in the container's name. If a slot has several tasks, the running task is preferred, then the newest.
 */
export function lookupTask(view: View, input: string): ObjectOf['task'] {
  const found = search(view, 'task', input);
  if (found.length === 0) {
    const named = taskByName(view, input);
    if (named) return named;
    if (view.find('service', 'name', input).length > 0)
      throw new ShoalError(
        'not-found',
        `task ${input} not found: ${input} is a service, and "${docker} service ps ${input}" lists its tasks`,
      );
  }
  return lookup(view, 'task', input);
}

function taskByName(view: View, input: string): ObjectOf['task'] | undefined {
  for (let dot = input.indexOf('.'); dot > 0; dot = input.indexOf('.', dot + 1)) {
    const [service] = view.find('service', 'name', input.slice(0, dot));
    const suffix = input.slice(dot + 1);
    const tasks = service
      ? view.find('task', 'service', service.ID).filter((task) => hasSuffix(view, task, suffix))
      : [];
    const best = tasks.sort((one, other) => rankOf(other) - rankOf(one) || newer(one, other))[0];
    if (best) return best;
  }
  return undefined;
}

/**
 * Whether `suffix` is what follows the service's name in the task's name: its slot or node, optionally with the
 * task's id.
 */
function hasSuffix(view: View, task: ObjectOf['task'], suffix: string): boolean {
  const node = view.get('node', task.NodeID);
  const suffixes = task.Slot ? [String(task.Slot)] : [task.NodeID, node?.Description.Hostname];
  return suffixes.some((one) => one !== undefined && (suffix === one || suffix === `${one}.${task.ID}`));
}

function rankOf(task: ObjectOf['task']): number {
  return (task.DesiredState === 'running' ? 1 : 0) + (task.Status.State === 'running' ? 2 : 0);
}

function newer(one: ObjectOf['task'], other: ObjectOf['task']): number {
  return one.CreatedAt < other.CreatedAt ? 1 : -1;
}

/** Finds a node; "self" is the node that handles the request. */
export function lookupNode(cluster: ManagedCluster, input: string): ObjectOf['node'] {
  return lookup(cluster.store, 'node', input === 'self' ? cluster.nodeId : input);
}
