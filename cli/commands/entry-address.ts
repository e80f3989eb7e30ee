/** The flag --entry-address of `shoal swarm update`. */
import type { ListedNode } from '../../proto/api/docker.ts';
import { whyCannotHold } from '../../proto/networks/entry-address.ts';
import type { HostChecks } from '../../proto/objects/host-checks.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { checkRouteSettings, entryAddressLabel, parseEntryAddresses } from '../../proto/routes/settings.ts';
import { groupBy } from '../../proto/runtime/grouping.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import type { ApiClient } from '../client/api-client.ts';
import { candidatesFor } from '../diagnosis/entry-findings.ts';
import { print, printNote } from '../output/output.ts';
import { UsageError } from '../usage-error.ts';

export function readEntryAddresses(values: readonly string[]): string[] {
  const text = values.join();
  checkRouteSettings({ [entryAddressLabel]: text }, (fault) => new UsageError(`--entry-address ${fault}`));
  return parseEntryAddresses(text)!;
}

/** Says which nodes can hold each address, and what the other nodes lack. */
export async function printEntryCandidates(client: ApiClient, addresses: readonly string[]): Promise<void> {
  if (addresses.length === 0) return print('The nodes give up the entry address.');
  const [nodes, checks] = await Promise.all([
    client.get<ListedNode[]>('/nodes'),
    client.get<HostChecks>('/swarm/checks'),
  ]);
  for (const address of addresses) {
    const candidates = candidatesFor(address, nodes, checks);
    const able = candidates.filter(({ Entry }) => Entry?.HasKeepalived).map(({ name }) => name);
    print(
      able.length > 0 ? `${address} can be held by ${shortList(able)}.` : `No node can hold ${address} yet.`,
    );
    const obstacleOf = (node: ListedNode) => {
      const candidate = candidates.find((one) => one.node === node);
      if (!candidate) return whyCannotHold(node, address);
      if (!candidate.Entry) return 'it could not be checked; see shoal doctor';
      return candidate.Entry.HasKeepalived
        ? undefined
        : 'it lacks keepalived; run apt-get install keepalived';
    };
    for (const [obstacle, group] of groupBy(nodes, obstacleOf))
      if (obstacle) printNote(`  Not by ${shortList(group.map(nodeName).sort())}: ${obstacle}`);
  }
}
