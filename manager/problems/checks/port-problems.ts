/** Reports the ports that a firewall blocks, between nodes and for routes. Pure. */
import type { Problem } from '../../../proto/api/problems.ts';
import { isBehindNat } from '../../../proto/networks/nat.ts';
import type { HostCheck, HostChecks, PortPath } from '../../../proto/objects/host-checks.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import {
  droppingRulesCommand,
  openPortCommand,
  senderRemedies,
} from '../../../proto/problems/firewall-remedies.ts';
import { readOnly } from '../../../proto/problems/remedies.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import { type Nodes, nodeFault, pathProblemIds } from './faults.ts';

const portUses: Readonly<Record<PortPath['Use'], string>> = {
  cluster: 'managers',
  gossip: 'networks of stock engines',
  vxlan: 'vxlan, for networks',
  wireguard: 'WireGuard, for encrypted networks',
  routes: 'routes',
};

/** Returns one problem for each port of a node that a firewall blocks. */
export function portProblems(nodes: Nodes, { BlockedPorts, Hosts }: HostChecks): Problem[] {
  const names = new Map([...nodes].map(([id, node]) => [id, nodeName(node)]));
  const groups = Map.groupBy(
    BlockedPorts.filter(({ IsBehindNat }) => !IsBehindNat),
    ({ To, Port, Protocol }) => `${To} ${Port} ${Protocol}`,
  );
  return [...groups.values()].map((paths) => {
    const { To, Address, Port, Protocol, Use } = paths[0]!;
    const Host = names.get(To)!;
    const senders = shortList(paths.map(({ From }) => names.get(From)!));
    const sources = [...new Set(paths.map(({ FromAddress }) => FromAddress))];
    const firewall = Hosts.find(({ NodeID }) => NodeID === To)?.Firewall;
    return nodeFault(nodes.get(To)!, 'closed-port', {
      subject: `${Port}/${Protocol}`,
      Cause: `${Port}/${Protocol} (${portUses[Use]}) at ${Address} can’t be reached from ${senders}`,
      Advice: [
        { Text: 'to open the port', Command: openPortCommand(firewall, paths[0]!, sources), Host },
        ...senderRemedies(paths, Hosts, names),
        readOnly('if it stays closed, to find the rule that drops the packets', droppingRulesCommand, Host),
        { Text: 'allow it permanently in the firewalls of these hosts and of your provider' },
      ],
      Explains: Protocol === 'udp' ? pathProblemIds(paths) : [],
    });
  });
}

export function routePortProblems(
  node: ClusterNode,
  { ClosedRoutePorts = [], Firewall }: HostCheck,
): Problem[] {
  if (ClosedRoutePorts.length === 0) return [];
  const isByRules = ClosedRoutePorts.every((port) => Firewall?.PortsWithoutRule?.includes(port));
  const ports = ClosedRoutePorts.map((port) => `${port}/tcp`).join(' and ');
  if (!isByRules && isBehindNat(node)) {
    const Cause = `it serves routes, but is behind NAT, and another node can’t reach ${ports} at ${node.Status.Addr}`;
    const Text = `if clients should connect to it, forward ${ports} in its router, or allow that in its provider’s firewall`;
    return [nodeFault(node, 'route-ports', { subject: 'nat', Cause, Advice: [{ Text }], isNote: true })];
  }
  const commands = ClosedRoutePorts.map((Port) =>
    openPortCommand(Firewall, { Address: node.Status.Addr, Port, Protocol: 'tcp' }),
  );
  return [
    nodeFault(node, 'route-ports', {
      Cause: `it serves routes, but ${isByRules ? 'its firewall blocks' : 'another node can’t reach'} ${ports}`,
      Advice: [
        { Text: `to open ${ports}`, Command: commands.join(' && '), Host: nodeName(node) },
        { Text: 'allow it permanently in the firewalls of this host and of your provider' },
      ],
    }),
  ];
}
