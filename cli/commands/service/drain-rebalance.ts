/** The maintenance commands `node drain` and `service rebalance`. */

import type { Command } from 'commander';
import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import { nodeDrainLabel } from '../../../proto/objects/node.ts';
import type { ClusterNode, NodeSpec, Service, Task } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { rebootLabel } from '../../../proto/options/reboot.ts';
import { poll } from '../../../proto/runtime/runtime.ts';
import { firstItems } from '../../../proto/syntax/wording.ts';
import { type Context, filterQuery } from '../../client/command-context.ts';
import { waitingFor } from '../../client/waiting-line.ts';
import { print, printNote } from '../../output/output.ts';
import { UsageError } from '../../usage-error.ts';
import { moveVolumesAway } from '../volume/volume-move.ts';
import { requireSomeCanLeave, warnOfWaitingServices } from '../volume/volume-notes.ts';

const pollIntervalMs = 250;
/** The maximum number of reasons shown for one service's tasks. */
const mostReasons = 5;

interface DrainFlags {
  readonly wait?: boolean;
  readonly now?: boolean;
  readonly moveVolumes?: boolean;
}

export function addDrain(node: Command, context: Context): void {
  node
    .command('drain')
    .description('move all tasks off a node, following each service’s update settings')
    .argument('<node>')
    .option('-w, --wait', 'wait until all tasks have moved, and show why any remain')
    .option('--now', 'stop all tasks at once, without waiting for their replacements or for jobs to finish')
    .option(
      '--move-volumes',
      'first move the node’s volumes to other nodes, so that their tasks need not wait',
    )
    .action(async (name: string, flags: DrainFlags) => {
      const client = context.client();
      const getNode = () => client.get<ClusterNode>(`/nodes/${encodeURIComponent(name)}`);
      if (flags.moveVolumes) await moveVolumesAway(context, (await getNode()).ID);
      const id = await retryOnConflict(async () => {
        const found = await getNode();
        // Without the label of an unfinished reboot, the node stays drained after its next boot.
        const { [nodeDrainLabel]: _drain, [rebootLabel]: _reboot, ...labels } = found.Spec.Labels;
        const Labels = flags.now ? { ...labels, [nodeDrainLabel]: 'at-once' } : labels;
        const spec: NodeSpec = { ...found.Spec, Labels, Availability: 'drain' };
        await client.post(`/nodes/${found.ID}/update`, spec, { version: String(found.Version.Index) });
        return found.ID;
      });
      await warnOfWaitingServices(client, id, flags.now);
      if (flags.wait)
        await waitingFor(`the tasks to leave ${name}`, waitUntilEmpty(context, id, flags.now === true));
      print(name);
    });
}

/** Waits until a node has no tasks. Whenever the remaining tasks change, prints them with their reasons on standard error. */
async function waitUntilEmpty(context: Context, nodeId: string, isAtOnce: boolean): Promise<void> {
  const client = context.client();
  let printed = '';
  await poll({ clock: context.clock, everyMs: pollIntervalMs }, async () => {
    const tasks = await client.get<Task[]>('/tasks', { filters: filterQuery([`node=${nodeId}`]) });
    const left = tasks.filter((task) => !isTerminal(task.Status.State));
    if (left.length === 0) return true;
    const serviceIds = [...new Set(left.map((task) => task.ServiceID))];
    const lines = await Promise.all(serviceIds.map((id) => lineOf(context, id, left)));
    const text = lines.join('\n');
    if (text !== printed) printNote(text);
    printed = text;
    if (!isAtOnce) await requireSomeCanLeave(client, nodeId, left);
    return false;
  });
}

/** Formats how many tasks of a service remain on the node, and why. */
async function lineOf(context: Context, serviceId: string, left: readonly Task[]): Promise<string> {
  const service = await context
    .client()
    .get<Service>(`/services/${serviceId}`)
    .catch(() => undefined);
  const own = left.filter((task) => task.ServiceID === serviceId);
  const reasons = [...new Set(own.flatMap(({ Status }) => Status.Err || []))];
  const shown = firstItems(reasons, mostReasons).map((reason) => `\n  ${reason}`);
  return `${service?.Spec.Name ?? serviceId}: ${own.length} left${shown.join('')}`;
}

interface AnsweredMove {
  readonly Service: string;
  readonly Slot: number;
  readonly Reason: string;
}

export function addRebalance(service: Command, context: Context): void {
  service
    .command('rebalance')
    .description('move tasks to less loaded nodes')
    .argument('[service]')
    .option('-a, --all', 'spread the tasks of all services')
    .option('--dry-run', 'show the moves without making them')
    .action(async (name: string | undefined, { all = false, dryRun = false }) => {
      if (all === (name !== undefined)) throw new UsageError('either name a service, or use --all');
      const path = all ? '/services/rebalance' : `/services/${encodeURIComponent(name!)}/rebalance`;
      const query = dryRun ? { 'dry-run': 'true' } : {};
      const { Moves } = await context.client().post<{ Moves: AnsweredMove[] }>(path, undefined, query);
      for (const { Service, Slot, Reason } of Moves) print(`${name ?? Service}.${Slot}: ${Reason}`);
      if (Moves.length === 0) print(name ? `${name}: nothing to move` : 'nothing to move');
    });
}
