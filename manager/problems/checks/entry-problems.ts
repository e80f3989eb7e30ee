/** Finds entry addresses with no holder or several, and the nodes that can't take an address over. Pure. */
import type { Problem, ProblemKind, Remedy } from '../../../proto/api/problems.ts';
import { lanOf, obstaclesOf, otherUseOf } from '../../../proto/networks/entry-address.ts';
import type { HostCheck, HostChecks } from '../../../proto/objects/host-checks.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { allowVrrpCommand } from '../../../proto/problems/firewall-remedies.ts';
import { readOnly } from '../../../proto/problems/remedies.ts';
import { entryAddressesOf } from '../../../proto/routes/settings.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import { problemOf, theCluster } from '../../model/problem.ts';
import { entryCandidates } from '../../model/routes/entry-candidates.ts';
import type { View } from '../../model/view.ts';
import { faultOf, type Nodes, nodeFault } from './faults.ts';

interface Candidate extends Pick<HostCheck, 'Entry' | 'Firewall'> {
  readonly node: ClusterNode;
  readonly name: string;
}

/** Returns the problems that the store shows. */
export function candidateProblems(view: View, sinceMs: number): Problem[] {
  return entryAddressesOf(view.cluster()).flatMap((address) => {
    const found = (kind: ProblemKind, what: string, Advice: readonly Remedy[]) =>
      problemOf(theCluster, kind, {
        topic: `entry-address/${address}`,
        Cause: `the entry address ${address} ${what}`,
        Advice,
        sinceMs,
      });
    const nodes = view.list('node');
    const use = otherUseOf(address, nodes);
    if (use)
      return found('entry-address', `is used twice: ${use}`, [
        { Text: 'choose an unused address on the nodes’ LAN, and set it with --entry-address' },
        { Text: 'or, to give up the entry addresses', Command: `${shoal} swarm update --entry-address ''` },
      ]);
    const [only, second] = entryCandidates(view, address);
    if (second) return [];
    const others = nodes.filter((node) => node !== only);
    const enable = obstaclesOf(others, address).map((Text) => ({ Text }));
    if (!only) return found('entry-address', 'has no holder, because no node can hold it', enable);
    if (others.length === 0) return [];
    return found(
      'configuration',
      `would fail with ${nodeName(only)}, because no other node can hold it`,
      enable,
    );
  });
}

/** Returns the problems that only the hosts can tell. */
export function holderProblems(nodes: Nodes, { EntryCandidates = {}, Hosts }: HostChecks): Problem[] {
  const all = Hosts.filter(({ NodeID }) => Object.values(EntryCandidates).some((ids) => ids.includes(NodeID)))
    .map((host) => ({ ...host, node: nodes.get(host.NodeID)!, name: nodeName(nodes.get(host.NodeID)!) }))
    .sort((a, b) => a.name.localeCompare(b.name));
  return [
    ...Object.entries(EntryCandidates).flatMap(([address, ids]) =>
      addressProblems(
        address,
        all.filter(({ NodeID }) => ids.includes(NodeID)),
      ),
    ),
    ...all.flatMap(keepalivedProblems),
  ];
}

function addressProblems(address: string, candidates: readonly Candidate[]): Problem[] {
  const found = (what: string, ...Advice: Remedy[]) => [
    faultOf(theCluster, 'entry-holder', {
      subject: address,
      Cause: `the entry address ${address} ${what}`,
      Advice,
    }),
  ];
  const names = (some: readonly Candidate[]) => shortList(some.map(({ name }) => name));
  const holders = candidates.filter(({ Entry }) => Entry?.Held.includes(address));
  if (candidates.length === 0 || holders.length === 1) return [];
  if (holders.length > 1) {
    const rules = holders.map(({ node, name, Firewall }) => {
      const peers = candidates.flatMap(
        (peer) => (peer.node !== node && lanOf(peer.node, address)?.source) || [],
      );
      return { Text: 'to allow VRRP', Command: allowVrrpCommand(Firewall, peers), Host: name };
    });
    return found(
      `is held by ${names(holders)} at once, because VRRP (IP protocol 112) does not pass between them`,
      ...rules,
      { Text: 'allow it permanently in the firewalls of these hosts and between them' },
    );
  }
  const unchecked = candidates.filter(({ Entry }) => !Entry);
  if (unchecked.length > 0)
    return found(`has no holder, unless it is on ${names(unchecked)}, which could not be checked`, {
      Text: `start shoald on ${names(unchecked)}`,
    });
  const running = candidates.find(({ Entry }) => Entry?.HasKeepalived && !Entry.Failure);
  if (!running)
    return found(`has no holder, because keepalived does not run on ${names(candidates)}`, {
      Text: 'follow the advice for these nodes',
    });
  return found(
    'has no holder: the nodes have elected none, perhaps because their interfaces on its LAN are down',
    readOnly('to see why', 'journalctl -t Keepalived_vrrp', running.name),
  );
}

function keepalivedProblems({ node, name: Host, Entry }: Candidate): Problem[] {
  const found = (Cause: string, remedy: Remedy) => [
    nodeFault(node, 'keepalived', { Cause, Advice: [remedy] }),
  ];
  if (!Entry) return [];
  if (!Entry.HasKeepalived) {
    const install = { Text: 'to install it', Command: 'apt-get install -y keepalived', Host };
    return found('it can’t hold the entry address: keepalived is not installed', install);
  }
  if (!Entry.Failure) return [];
  const log = readOnly('to see why', 'journalctl -t shoald -t Keepalived -t Keepalived_vrrp', Host);
  return found(`it can’t set up the entry address: ${Entry.Failure}`, log);
}
