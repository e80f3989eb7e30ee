/** Reports the paths between nodes that NAT blocks. Pure. */
import type { Problem, Remedy } from '../../../proto/api/problems.ts';
import { dataPathAddress, isBehindNat } from '../../../proto/networks/nat.ts';
import type { HostChecks, PortPath } from '../../../proto/objects/host-checks.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { wireguardPorts } from '../../../proto/options/ports.ts';
import { encryptCommand } from '../../../proto/problems/remedies.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import { type Nodes, nodeFault, pathProblemIds } from './faults.ts';

const vpn: Remedy = { Text: 'or connect the hosts with a VPN, and join them through its addresses' };

/** The blocked paths that have `node` at one end. `others` names the other ends. */
interface Blockage {
  readonly node: ClusterNode;
  readonly others: string;
  readonly paths: readonly PortPath[];
}

export function natProblems(
  nodes: Nodes,
  { BlockedPorts, UnknownSources, IsEncrypted }: HostChecks,
): Problem[] {
  const namesOf = (ids: readonly NodeId[]) =>
    shortList([...new Set(ids)].map((id) => nodeName(nodes.get(id)!)).sort());
  const blocked = BlockedPorts.filter((path) => path.IsBehindNat);
  const ofManagers = blocked.filter(({ Use }) => Use === 'cluster');
  const ofNetworks = blocked.filter(({ Protocol }) => Protocol === 'udp');
  const pairs = new Set(ofNetworks.map(({ From, To }) => `${From} ${To}`));
  const isMutual = ({ From, To }: PortPath) => pairs.has(`${To} ${From}`);
  const perNode = (all: readonly PortPath[], end: 'From' | 'To'): Blockage[] =>
    [...Map.groupBy(all, (path) => path[end])].map(([id, paths]) => ({
      node: nodes.get(id)!,
      others: namesOf(paths.map((path) => path[end === 'To' ? 'From' : 'To'])),
      paths,
    }));
  // Each pair is reported once, at a node for which a port can be forwarded.
  const rank = (id: NodeId) => `${isBehindNat(nodes.get(id)!) ? 0 : 1} ${nodeName(nodes.get(id)!)} ${id}`;
  const mutual = ofNetworks.filter((path) => isMutual(path) && rank(path.To) < rank(path.From));
  const oneWay = ofNetworks.filter((path) => !isMutual(path) && !IsEncrypted && path.Use === 'vxlan');
  const isShared = (node: ClusterNode) =>
    [...nodes.values()].some((other) => other !== node && dataPathAddress(other) === dataPathAddress(node));
  return [
    ...perNode(ofManagers, 'To').map(hiddenManager),
    ...perNode(mutual, 'To').map((blockage) => separated(blockage, IsEncrypted)),
    ...perNode(oneWay, 'To').map((blockage) => hidden(blockage, isShared(blockage.node))),
    ...perNode(UnknownSources, 'From').map(unknownSource),
  ];
}

function hiddenManager({ node, others, paths }: Blockage): Problem {
  const { Address, Port } = paths[0]!;
  const Host = nodeName(node);
  const forward = {
    Text: `forward ${Port}/tcp at ${Address} to ${Host}, and allow it in the firewalls of ${Host} and of your provider`,
  };
  const advertise = {
    Text: 'set "advertise-addr" in /etc/shoal/shoald.json to an address that all nodes can reach, and then',
    Command: 'systemctl restart shoald',
    Host,
  };
  return nodeFault(node, 'hidden-manager', {
    Cause: `it is a manager behind NAT, and ${Port}/tcp at ${Address} can’t be reached from ${others}`,
    Advice: [isBehindNat(node) ? forward : advertise, vpn],
  });
}

function separated({ node, others, paths }: Blockage, isEncrypted: boolean): Problem {
  const ports = `${wireguardPorts.join(' and ')}/udp`;
  const Text = `forward ${ports} to ${nodeName(node)} in its router (or allow them in its provider’s firewall)`;
  const forward = isEncrypted
    ? { Text }
    : { Text: `${Text}, then encrypt the traffic`, Command: encryptCommand };
  return nodeFault(node, 'separated-by-nat', {
    Cause: `it and ${others} are behind NAT and can’t reach each other in either direction, so connections between their tasks fail, even with encryption`,
    Advice: [forward, vpn],
    Explains: pathProblemIds(paths),
  });
}

/** A router can forward a port to only one host, so that remedy is left out for nodes that share an address. */
function hidden({ node, others, paths }: Blockage, isShared: boolean): Problem {
  const { Address, Port } = paths[0]!;
  const forward = {
    Text: `or forward ${Port}/udp to ${nodeName(node)} in its router (or allow it in its provider’s firewall)`,
  };
  return nodeFault(node, 'hidden-by-nat', {
    Cause: `it is behind NAT, and packets from ${others} to ${Port}/udp at ${Address} don’t reach its host, so unencrypted networks and published ports fail between them`,
    Advice: [
      { Text: 'to send all traffic through WireGuard, which works behind NAT', Command: encryptCommand },
      isBehindNat(node) && !isShared ? forward : vpn,
    ],
    Explains: pathProblemIds(paths),
  });
}

function unknownSource({ node, others, paths }: Blockage): Problem {
  return nodeFault(node, 'unknown-source', {
    Cause: `it is known as ${dataPathAddress(node)}, but its packets arrive at ${others} from ${paths[0]!.FromAddress}, through NAT or another interface, so unencrypted networks drop them`,
    Advice: [
      { Text: 'to send all traffic through WireGuard, which accepts any address', Command: encryptCommand },
      { Text: 'or make all its packets leave from the address that it is known by' },
    ],
    Explains: pathProblemIds(paths),
  });
}
