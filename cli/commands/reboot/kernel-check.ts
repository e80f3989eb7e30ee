/** Keeps a host with a copy of a replicated volume from booting a kernel that can't attach that copy. In: nodes. Out: an error for each such node. */
import type { ListedNode } from '../../../proto/api/docker.ts';
import type { HostChecks } from '../../../proto/objects/host-checks.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import { remedyLine } from '../../../proto/problems/remedies.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { nounWithNames } from '../../../proto/syntax/wording.ts';
import {
  kernelFaultLabel,
  kernelFaultText,
  kernelRemedy,
  reportedKernelFault,
} from '../../../proto/volumes/drbd-kernel.ts';
import type { ApiClient } from '../../client/api-client.ts';
import { throwAll } from '../../client/command-context.ts';
import { printNote } from '../../output/output.ts';
import { volumesWith } from '../volume/volume-notes.ts';

/** Accepts a node that can't tell which kernel it will boot. */
export async function requireUsableKernels(client: ApiClient, nodes: readonly ListedNode[]): Promise<void> {
  const volumes = await volumesWith(client);
  const copiesOn = ({ ID }: ListedNode) =>
    volumes.filter(({ Mirrors }) => Mirrors?.some(({ NodeID }) => NodeID === ID)).map(({ Name }) => Name);
  const holders = nodes.filter((node) => copiesOn(node).length > 0);
  if (holders.length === 0) return;
  const checks = await client.get<HostChecks>('/swarm/checks').catch((error) => {
    printNote(`Warning: the kernels that the hosts will boot were not checked: ${messageOf(error)}.`);
  });
  const refusals = holders.flatMap((node) => {
    const host = checks?.Hosts.find(({ NodeID }) => NodeID === node.ID);
    const kernel = reportedKernelFault({ [kernelFaultLabel]: host?.NextKernelFault ?? '' });
    if (!kernel) return [];
    const lines = [
      `can't reboot ${nodeName(node)}: its copy of ${nounWithNames('volume', copiesOn(node))} would not work afterwards, because its next ${kernelFaultText(kernel)}`,
      `→ ${remedyLine({ ...kernelRemedy(kernel), Host: nodeName(node) })}`,
      '→ to reboot anyway, add --skip-kernel-check',
    ];
    return new ShoalError('failed-precondition', lines.join('\n    '));
  });
  throwAll(refusals);
}
