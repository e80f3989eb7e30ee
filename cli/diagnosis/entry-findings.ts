/** Finds entry addresses with no holder or several, and the nodes that can't take an address over. Pure. */
import type { ListedNode } from '../../proto/api/docker.ts';
import { lanOf, obstaclesOf, otherUseOf } from '../../proto/networks/entry-address.ts';
import type { HostCheck, HostChecks } from '../../proto/objects/host-checks.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { type Finding, finding } from './finding.ts';
import { allowVrrpCommand } from './firewall-remedies.ts';

interface Candidate extends Pick<HostCheck, 'Entry' | 'Firewall'> {
  readonly node: ListedNode;
  readonly name: string;
}

export function candidatesFor(
  address: string,
  nodes: readonly ListedNode[],
  checks: HostChecks,
): Candidate[] {
  return nodes
    .filter(({ ID }) => checks.EntryCandidates?.[address]?.includes(ID))
    .map((node) => ({ ...checks.Hosts.find(({ NodeID }) => NodeID === node.ID), node, name: nodeName(node) }))
    .sort((a, b) => a.name.localeCompare(b.name));
}

export function entryFindings(nodes: readonly ListedNode[], checks: HostChecks): Finding[] {
  const addresses = Object.keys(checks.EntryCandidates ?? {});
  const all = addresses.flatMap((address) => candidatesFor(address, nodes, checks));
  return [
    ...addresses.flatMap((address) => holderFindings(address, nodes, candidatesFor(address, nodes, checks))),
    ...[...new Map(all.map((one) => [one.node, one])).values()].flatMap(keepalivedFindings),
  ];
}

function holderFindings(address: string, nodes: readonly ListedNode[], candidates: Candidate[]): Finding[] {
  const ofAddress = (what: string, ...advice: Finding['advice']) => [
    finding('cluster', `the entry address ${address} ${what}`, ...advice),
  ];
  const names = (some: readonly Candidate[]) => shortList(some.map(({ name }) => name));
  const use = otherUseOf(address, nodes);
  if (use)
    return ofAddress(`is used twice: ${use}`, {
      Text: 'choose an unused address on the nodes’ LAN with shoal swarm update --entry-address ADDRESS',
    });
  const others = nodes.filter((node) => !candidates.some((one) => one.node === node));
  const enable = obstaclesOf(others, address).map((obstacle) => ({ Text: obstacle }));
  if (candidates.length === 0) return ofAddress('has no holder, because no node can hold it', ...enable);
  const holders = candidates.filter(({ Entry }) => Entry?.Held.includes(address));
  if (holders.length === 1) {
    const isAlone = candidates.length === 1 && others.length > 0;
    return isAlone
      ? ofAddress(`would fail with ${names(holders)}, because no other node can hold it`, ...enable)
      : [];
  }
  if (holders.length > 1) {
    const rules = holders.map(({ node, name, Firewall }) => {
      const peers = candidates
        .filter((one) => one.node !== node)
        .map((one) => lanOf(one.node, address)!.source);
      return { Text: 'to allow VRRP', Command: allowVrrpCommand(Firewall, peers), Host: name };
    });
    return ofAddress(
      `is held by ${names(holders)} at once, because VRRP (IP protocol 112) does not pass between them`,
      ...rules,
      { Text: 'allow it permanently in the firewalls of these hosts and between them' },
    );
  }
  const unchecked = candidates.filter(({ Entry }) => !Entry);
  if (unchecked.length > 0)
    return ofAddress(`has no holder, unless it is on ${names(unchecked)}, which could not be checked`, {
      Text: `start shoald on ${names(unchecked)}`,
    });
  const running = candidates.find(({ Entry }) => Entry?.HasKeepalived && !Entry.Failure);
  if (!running)
    return ofAddress(`has no holder, because keepalived does not run on ${names(candidates)}`, {
      Text: 'follow the advice for these nodes',
    });
  return ofAddress(
    'has no holder: the nodes are still electing one, or their interfaces on its LAN are down',
    { Text: 'run shoal doctor again in 5 s' },
    readOnly('if the problem persists', 'journalctl -t Keepalived_vrrp', running.name),
  );
}

function keepalivedFindings({ name: where, Entry }: Candidate): Finding[] {
  if (!Entry) return [];
  if (!Entry.HasKeepalived) {
    const install = { Text: 'to install it', Command: 'apt-get install -y keepalived', Host: where };
    return [finding(where, 'it can’t hold the entry address: keepalived is not installed', install)];
  }
  if (!Entry.Failure) return [];
  const log = readOnly('to see why', 'journalctl -t shoald -t Keepalived -t Keepalived_vrrp', where);
  return [finding(where, `it can’t set up the entry address: ${Entry.Failure}`, log)];
}
