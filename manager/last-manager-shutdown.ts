/**
 * Delays the exit of a cluster's only manager when its host shuts down. The manager's tasks are replaced on other nodes. The new tasks get DNS names and
 * connections only after a manager has seen them running.
 */
import type { NodeId } from '../proto/objects/ids.ts';
import { compareTaskStates } from '../proto/objects/task-state.ts';
import { type Clock, delay } from '../proto/runtime/runtime.ts';
import type { Manager } from './manager.ts';
import type { View } from './model/view.ts';

/** This limit is well within the 90 s that systemd gives a service to stop. */
const longestWaitMs = 30_000;
/** The time allowed for creating replacement tasks, and for sending their endpoints to the nodes once the tasks are running. */
const settleMs = 1_500;
const pollMs = 250;

/** Whether a task that was created at `sinceMs` or later is starting on one of `nodeIds`. */
function hasStartingTasks(view: View, nodeIds: readonly NodeId[], sinceMs: number): boolean {
  return nodeIds.some((nodeId) =>
    view
      .find('task', 'node', nodeId)
      .some(
        ({ CreatedAt, DesiredState, Status }) =>
          (DesiredState === 'running' || DesiredState === 'ready') &&
          compareTaskStates(Status.State, 'running') < 0 &&
          Date.parse(CreatedAt) >= sinceMs,
      ),
  );
}

/** Resolves when the tasks created since `sinceMs` are running. Resolves at once if the cluster has another manager. */
export async function awaitReplacements(manager: Manager, sinceMs: number, clock: Clock): Promise<void> {
  const { store, nodeId } = manager;
  if (manager.members().length > 1 || store.get('node', nodeId)?.Status.State !== 'down') return;
  const others = store.list('node').flatMap(({ ID, Status }) => (Status.State === 'ready' ? [ID] : []));
  if (others.length === 0) return;
  const endMs = clock.monotonicMs() + longestWaitMs;
  let settledMs = clock.monotonicMs() + settleMs;
  while (clock.monotonicMs() < Math.min(settledMs, endMs)) {
    await delay(clock, pollMs);
    if (hasStartingTasks(store, others, sinceMs)) settledMs = clock.monotonicMs() + settleMs;
  }
}
