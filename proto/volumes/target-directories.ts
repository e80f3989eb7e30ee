/** Asks nodes what they have at the path of a backup target. */
import type { NodeId } from '../objects/ids.ts';
import type { TargetDirectory, VolumeRequestOf } from './requests.ts';

const timeoutMs = 20_000;

interface Hosts {
  request(
    nodeId: NodeId,
    kind: 'examine-target',
    request: VolumeRequestOf<'examine-target'>,
    options: { timeoutMs: number },
  ): Promise<TargetDirectory>;
}

/** Nodes that are down, stock engines and agents of the previous release give no answer, and are left out. */
export async function targetDirectories(
  hosts: Hosts,
  nodes: readonly { readonly ID: NodeId }[],
  path: string,
): Promise<Map<NodeId, TargetDirectory>> {
  const found = new Map<NodeId, TargetDirectory>();
  const askNodes = () =>
    Promise.allSettled(
      nodes.map(async ({ ID: nodeId }) =>
        found.set(nodeId, await hosts.request(nodeId, 'examine-target', { path, nodeId }, { timeoutMs })),
      ),
    );
  await askNodes();
  // A node may have listed the directory before the others had left their marks.
  if ([...found.values()].some(({ kind }) => kind === 'local')) await askNodes();
  return found;
}
