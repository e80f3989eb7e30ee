/** shoal swarm update --dry-run: shows what the cleanup policy would remove on each node. */
import pLimit from 'p-limit';
import type { ListedNode } from '../../proto/api/docker.ts';
import type { CleanupFate, CleanupPlan } from '../../proto/objects/host-checks.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { formatDurationMs } from '../../proto/syntax/duration.ts';
import type { Context } from '../client/command-context.ts';
import { oneLine, printLines } from '../output/output.ts';
import { UsageError } from '../usage-error.ts';

const nodesAtATime = 20;

/** Omitted flags default to the cluster's current settings. */
export async function printCleanupPlans(
  context: Context,
  {
    cleanupAfter,
    cleanupMinFree,
    dryRun: _,
    ...others
  }: { cleanupAfter?: string; cleanupMinFree?: string; dryRun?: true },
): Promise<void> {
  if (Object.keys(others).length > 0)
    throw new UsageError(
      '--dry-run only shows the cleanup policy and the change of encryption: combine it only with --cleanup-after, --cleanup-min-free and --encrypt',
    );
  const client = context.client();
  const query = { after: cleanupAfter ?? '', 'min-free': cleanupMinFree ?? '' };
  const nodes = (await client.get<ListedNode[]>('/nodes')).sort((a, b) =>
    nodeName(a).localeCompare(nodeName(b)),
  );
  const unknown: string[] = [];
  const sections = await pLimit(nodesAtATime).map(nodes, async (node) => {
    try {
      return planLines(
        nodeName(node),
        await client.get<CleanupPlan>(`/nodes/${node.ID}/cleanup-plan`, query),
      );
    } catch (error) {
      if (isShoalError(error, 'invalid-argument') || isShoalError(error, 'permission-denied')) throw error;
      unknown.push(nodeName(node));
      const reason = isShoalError(error, 'not-found') ? 'the node has been removed' : messageOf(error);
      return [`${nodeName(node)}: unknown: ${reason}`];
    }
  });
  printLines([...sections.flat(), 'Dry run: nothing was removed, and the policy is unchanged.']);
  if (unknown.length > 0)
    throw new ShoalError(
      'unavailable',
      `the dry run is incomplete: ${unknown.length} of ${nodes.length} nodes could not be queried`,
    );
}

function planLines(node: string, { Items, Disk }: CleanupPlan): string[] {
  const free =
    Disk?.FreePercent === undefined
      ? 'can’t be measured, so --cleanup-min-free has no effect'
      : `is ${Math.floor(Disk.FreePercent)} % free`;
  return [
    Disk ? `${node}: the disk of ${Disk.Path} ${free}` : `${node}:`,
    ...Items.map((item) => `  ${item.Kind} ${oneLine(item.Name)}: ${fateText(item)}`),
    ...(Items.every(({ Rule }) => Rule === 'keep') ? ['  nothing would be removed'] : []),
  ];
}

function fateText(fate: CleanupFate): string {
  if (fate.Rule === 'keep') return `kept, because it ${fate.Reason}`;
  if (fate.InMs === undefined) return 'would be removed when free space falls below --cleanup-min-free';
  const when = fate.InMs === 0 ? 'now' : `in ${formatDurationMs(fate.InMs)}`;
  return `would be removed ${when}${fate.Rule === 'min-free' ? ', unless enough space is free by then' : ''}`;
}
