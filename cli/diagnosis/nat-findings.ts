/** Reports the paths between nodes that NAT blocks, and traffic that crosses the internet unencrypted. Pure. */
import type { ListedNode } from '../../proto/api/docker.ts';
import type { Remedy } from '../../proto/api/problems.ts';
import { dataPlaneOf } from '../../proto/networks/data-plane.ts';
import { dataPathAddress, isBehindNat, isPublicAddress } from '../../proto/networks/nat.ts';
import type { HostChecks, PortPath } from '../../proto/objects/host-checks.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { wireguardPorts } from '../../proto/options/ports.ts';
import { groupBy } from '../../proto/runtime/grouping.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { type Finding, finding } from './finding.ts';

const encrypt = 'shoal swarm update --encrypt';
const vpn: Remedy = { Text: 'or connect the hosts with a VPN, and join them through its addresses' };

export function natFindings(nodes: readonly ListedNode[], checks: HostChecks): Finding[] {
  const byId = new Map(nodes.map((node) => [node.ID, node]));
  const areKnown = ({ From, To }: PortPath) => byId.has(From) && byId.has(To);
  const namesOf = (ids: readonly NodeId[]) =>
    shortList([...new Set(ids)].map((id) => nodeName(byId.get(id)!)).sort());
  const blocked = checks.BlockedPorts.filter((path) => path.IsBehindNat && areKnown(path));
  const ofNetworks = blocked.filter(({ Protocol }) => Protocol === 'udp');
  const pairs = new Set(ofNetworks.map(({ From, To }) => `${From} ${To}`));
  const isMutual = ({ From, To }: PortPath) => pairs.has(`${To} ${From}`);
  const perNode = (
    paths: readonly PortPath[],
    end: 'From' | 'To',
    find: (node: ListedNode, others: string, path: PortPath) => Finding,
  ) =>
    [...groupBy(paths, (path) => path[end])].map(([id, own]) =>
      find(byId.get(id)!, namesOf(own.map((path) => path[end === 'To' ? 'From' : 'To'])), own[0]!),
    );
  // Each pair is reported once, at a node for which a port can be forwarded.
  const rank = (id: NodeId) => `${isBehindNat(byId.get(id)!) ? 0 : 1} ${nodeName(byId.get(id)!)} ${id}`;
  const mutual = ofNetworks.filter((path) => isMutual(path) && rank(path.To) < rank(path.From));
  const isShared = (node: ListedNode) =>
    nodes.some((other) => other !== node && dataPathAddress(other) === dataPathAddress(node));
  return [
    ...perNode(
      blocked.filter(({ Use }) => Use === 'cluster'),
      'To',
      managerFinding,
    ),
    ...perNode(mutual, 'To', (node, others) => separatedFinding(node, others, checks)),
    ...perNode(
      ofNetworks.filter((path) => !isMutual(path) && !checks.IsEncrypted && path.Use === 'vxlan'),
      'To',
      (node, others, path) => hiddenFinding(node, others, path, isShared(node)),
    ),
    ...perNode((checks.UnknownSources ?? []).filter(areKnown), 'From', unknownSourceFinding),
  ];
}

function managerFinding(node: ListedNode, others: string, { Address, Port }: PortPath): Finding {
  const where = nodeName(node);
  const Text = isBehindNat(node)
    ? `forward ${Port}/tcp at ${Address} to ${where}, and allow it in the firewalls of ${where} and of your provider`
    : `on ${where}: set "advertise-addr" in /etc/shoal/shoald.json to an address that all nodes can reach, then systemctl restart shoald`;
  const what = `it is a manager behind NAT, and ${Port}/tcp at ${Address} can’t be reached from ${others}`;
  return finding(where, what, { Text }, vpn);
}

function separatedFinding(node: ListedNode, others: string, { IsEncrypted }: HostChecks): Finding {
  const where = nodeName(node);
  const ports = `${wireguardPorts.join(' and ')}/udp`;
  const Text = `forward ${ports} to ${where} in its router (or allow them in its provider’s firewall)`;
  const forward = IsEncrypted ? { Text } : { Text: `${Text}, then encrypt the traffic`, Command: encrypt };
  return finding(
    where,
    `it and ${others} are behind NAT and can’t reach each other in either direction, so connections between their tasks fail, even with encryption`,
    forward,
    vpn,
  );
}

/** A router can forward a port to only one host, so that remedy is left out for nodes that share an address. */
function hiddenFinding(
  node: ListedNode,
  others: string,
  { Address, Port }: PortPath,
  isShared: boolean,
): Finding {
  const where = nodeName(node);
  const forward = {
    Text: `or forward ${Port}/udp to ${where} in its router (or allow it in its provider’s firewall)`,
  };
  return finding(
    where,
    `it is behind NAT, and packets from ${others} to ${Port}/udp at ${Address} don’t reach its host, so unencrypted networks and published ports fail between them`,
    { Text: 'to send all traffic through WireGuard, which works behind NAT', Command: encrypt },
    isBehindNat(node) && !isShared ? forward : vpn,
  );
}

function unknownSourceFinding(node: ListedNode, others: string, { FromAddress }: PortPath): Finding {
  return finding(
    nodeName(node),
    `it is known as ${dataPathAddress(node)}, but its packets arrive at ${others} from ${FromAddress}, through NAT or another interface, so unencrypted networks drop them`,
    { Text: 'to send all traffic through WireGuard, which accepts any address', Command: encrypt },
    { Text: 'or make all its packets leave from the address that it is known by' },
  );
}

export function unencryptedNotes(nodes: readonly ListedNode[], { IsEncrypted }: HostChecks): Finding[] {
  const overlay = nodes.filter((node) => dataPlaneOf(node).kind === 'vxlan');
  const exposed = overlay.filter((node) => isPublicAddress(dataPathAddress(node)));
  if (IsEncrypted !== false || exposed.length === 0 || new Set(overlay.map(dataPathAddress)).size < 2)
    return [];
  const what = `traffic between nodes uses public addresses (${shortList(exposed.map(nodeName).sort())}), and that of published ports, routes and plain networks is not encrypted`;
  return [{ ...finding('cluster', what, { Text: 'to encrypt it', Command: encrypt }), note: true }];
}
