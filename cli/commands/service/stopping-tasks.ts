/** Waits until the containers of removed or stopped services have stopped. */

import { type ClusterNode, stackLabel } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { poll } from '../../../proto/runtime/runtime.ts';
import { type Context, forEach } from '../../client/command-context.ts';
import { waitingFor } from '../../client/waiting-line.ts';
import { printNote } from '../../output/output.ts';
import { fetchTasks, type ListedTask } from '../../output/task-table.ts';

const pollMs = 40;
/** Each look at a task that has stopped already still costs a round trip. More at once would load the manager while they stop. */
const watchedAtOnce = 4;

/**
 * Returns the stack's tasks that may have a container. Call this before removing their service, because no filter finds the tasks afterwards. Tasks on
 * down nodes are skipped, because those nodes never report that a task has stopped.
 */
export async function liveTasks(context: Context, stack: string): Promise<ListedTask[]> {
  const client = context.client();
  const tasks = await fetchTasks(client, [`label=${stackLabel}=${stack}`]);
  const nodes = await client.get<ClusterNode[]>('/nodes');
  const up = new Set(nodes.filter(({ Status }) => Status.State !== 'down').map(({ ID }) => ID as string));
  return tasks.filter(({ Status, NodeID }) => !isTerminal(Status.State) && up.has(NodeID ?? ''));
}

export async function waitUntilStopped(context: Context, tasks: readonly ListedTask[]): Promise<void> {
  const watch = (task: ListedTask) =>
    poll({ clock: context.clock, everyMs: pollMs }, async () => !(await isStopping(context, task)));
  await waitingFor('containers to stop', forEach(tasks, watch, watchedAtOnce));
}

async function isStopping(context: Context, { ID, NodeID }: ListedTask): Promise<boolean> {
  if (!NodeID) return false;
  const client = context.client();
  try {
    const [task, { Status, Description }] = await Promise.all([
      client.get<ListedTask>(`/tasks/${ID}`),
      client.get<ClusterNode>(`/nodes/${NodeID}`),
    ]);
    if (isTerminal(task.Status.State)) return false;
    if (Status.State !== 'down') return true;
    printNote(
      `Node ${Description.Hostname} is down. If task ${ID} still runs there, it stops when the node is back.`,
    );
    return false;
  } catch (error) {
    if (isShoalError(error, 'not-found')) return false;
    throw error;
  }
}
