/** The flag --entry-address of `shoal swarm update`. */
import type { ListedNode } from '../../proto/api/docker.ts';
import { maxCandidates, whyNoCandidate } from '../../proto/networks/entry-address.ts';
import type { HostChecks } from '../../proto/objects/host-checks.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { parseEntryAddresses } from '../../proto/routes/settings.ts';
import { familyOf } from '../../proto/syntax/ip-address.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import type { ApiClient } from '../client/api-client.ts';
import { print, printNote } from '../output/output.ts';
import { UsageError } from '../usage-error.ts';

/** An address replaces the address of its family. An empty value removes the addresses that are not given. */
export function changedEntryAddresses(before: readonly string[], values: readonly string[]): string[] {
  const given = values.filter(Boolean).map((value) => {
    const addresses = parseEntryAddresses(value);
    if (addresses?.length === 1) return addresses[0]!;
    throw new UsageError(
      `--entry-address must be one IPv4 or IPv6 address without a prefix length, not "${value}"`,
    );
  });
  const families = new Set(given.map(familyOf));
  if (families.size < given.length)
    throw new UsageError('--entry-address takes only one IPv4 address and one IPv6 address');
  const kept = values.includes('') ? [] : before.filter((address) => !families.has(familyOf(address)));
  return [...kept, ...given];
}

/** Says which addresses are given up, which nodes can hold the others, and what the remaining nodes lack. */
export async function printEntryChange(
  client: ApiClient,
  before: readonly string[],
  addresses: readonly string[],
): Promise<void> {
  for (const address of before.filter((one) => !addresses.includes(one)))
    print(`The nodes give up ${address}.`);
  if (addresses.length === 0) return;
  const [nodes, checks] = await Promise.all([
    client.get<ListedNode[]>('/nodes'),
    client.get<HostChecks>('/swarm/checks'),
  ]);
  for (const address of addresses) {
    const candidates = checks.Hosts.filter(({ NodeID }) =>
      checks.EntryCandidates?.[address]?.includes(NodeID),
    );
    const candidateOf = ({ ID }: ListedNode) => candidates.find(({ NodeID }) => NodeID === ID);
    const able = nodes
      .filter((node) => candidateOf(node)?.Entry?.HasKeepalived)
      .map(nodeName)
      .sort();
    print(able.length > 0 ? `${address} can be held by ${shortList(able)}.` : `No node can hold ${address}.`);
    const obstacleOf = (node: ListedNode) => {
      const candidate = candidateOf(node);
      if (!candidate && candidates.length >= maxCandidates) return `at most ${maxCandidates} nodes take part`;
      if (!candidate) return whyNoCandidate(node, address);
      if (!candidate.Entry) return `could not be checked; see ${shoal} doctor`;
      return candidate.Entry.HasKeepalived ? undefined : 'no keepalived; run apt-get install keepalived';
    };
    for (const [obstacle, group] of Map.groupBy(nodes, obstacleOf))
      if (obstacle) printNote(`  Left out: ${shortList(group.map(nodeName).sort())} (${obstacle})`);
  }
}
