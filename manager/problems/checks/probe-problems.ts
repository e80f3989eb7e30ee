/** Finds the cause of each DNS query and connection from a task that has failed. Pure. */
import type { Problem, Remedy } from '../../../proto/api/problems.ts';
import type { FailedProbe, HostChecks, PortPath } from '../../../proto/objects/host-checks.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { nodeName, nodeReference } from '../../../proto/objects/node.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { type Cause, causesOf } from '../../../proto/problems/firewall-remedies.ts';
import { hungNamesRemedy, readOnly } from '../../../proto/problems/remedies.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { plural, shortList } from '../../../proto/syntax/wording.ts';
import { type Nodes, nodeFault, pathProblemIds } from './faults.ts';

/** A group of probes that failed for the same cause on the same node. */
interface Group {
  readonly nodeId: NodeId;
  readonly cause: Cause | undefined;
  readonly probes: FailedProbe[];
}

export function probeProblems(nodes: Nodes, checks: HostChecks): Problem[] {
  return groupsOf(checks).map((group) => {
    const { nodeId, cause, probes } = group;
    const node = nodes.get(nodeId)!;
    const networks = [...new Set(probes.map(({ Network }) => Network))].sort();
    return nodeFault(node, 'failed-probes', {
      Cause: `${symptomsOf(nodes, group).join('; ')}${cause ? `, because ${cause.reason}` : ''}`,
      // The networks may belong to any stack.
      AdminDetail: `this affects the ${plural(networks.length, 'network')} ${shortList(networks)}`,
      Advice: adviceFor(node, group),
      Explains: [
        ...pathProblemIds(probes.filter(({ Kind }) => Kind === 'task')),
        ...(probes.some(({ Kind }) => Kind === 'dns') ? [`node/${nodeId}/names`] : []),
      ],
    });
  });
}

function groupsOf({ FailedProbes, BlockedPorts, UnknownSources, Hosts, DataPathPort }: HostChecks): Group[] {
  const broken = [...BlockedPorts, ...UnknownSources];
  const firewalls = new Map(Hosts.map(({ NodeID, Firewall }) => [NodeID, Firewall]));
  const groups = new Map<string, Group>();
  for (const probe of FailedProbes) {
    // Skip probes that a blocked port explains, because the port has its own problem.
    if (broken.some((path) => explains(path, probe))) continue;
    const causes = [...new Set([probe.From, probe.To])].flatMap((nodeId) =>
      causesOf(probe, firewalls.get(nodeId), DataPathPort).map((cause) => ({ nodeId, cause })),
    );
    for (const { nodeId, cause } of causes.length > 0 ? causes : [{ nodeId: probe.From, cause: undefined }]) {
      const key = `${nodeId} ${cause?.reason ?? probe.Kind}`;
      const group = groups.get(key) ?? { nodeId, cause, probes: [] };
      groups.set(key, group);
      group.probes.push(probe);
    }
  }
  return [...groups.values()];
}

function explains({ From, To, Use }: PortPath, probe: FailedProbe): boolean {
  const isBetween = [From, To].every((id) => id === probe.From || id === probe.To);
  return isBetween && (Use === 'vxlan' || (Use === 'wireguard' && probe.IsEncrypted));
}

function adviceFor(node: ClusterNode, { cause, probes }: Group): Remedy[] {
  const Host = nodeName(node);
  if (cause)
    return [
      { Text: 'to allow this traffic', Command: cause.command, Host },
      ...(cause.permanently ? [{ Text: cause.permanently }] : []),
    ];
  const isDns = probes[0]?.Kind === 'dns';
  const search = isDns
    ? 'look for errors of shoal-names, and for a rule that drops packets from the interfaces shoal*'
    : 'look for errors, and for a rule that drops forwarded packets of the interfaces shoal* on the nodes named; for example';
  return [
    readOnly(
      'to compare its network configuration with the desired state',
      `${shoal} network diff ${nodeReference(node)}`,
    ),
    readOnly(search, 'journalctl -u shoald; nft list ruleset', Host),
    ...(isDns ? [hungNamesRemedy(Host)] : []),
  ];
}

function symptomsOf(nodes: Nodes, { nodeId, probes }: Group): string[] {
  const has = (kind: FailedProbe['Kind']) => probes.some(({ Kind }) => Kind === kind);
  const others = probes
    .filter(({ Kind }) => Kind === 'task')
    .map(({ From, To }) => nodeName(nodes.get(From === nodeId ? To : From)!));
  const names = shortList([...new Set(others)].sort());
  return [
    ...(has('dns') ? ['DNS queries of its tasks get no answer'] : []),
    ...(has('virtual-address') ? ['its tasks can’t connect to virtual addresses of services'] : []),
    ...(has('task') ? [`connections between its tasks and those on ${names} fail`] : []),
  ];
}
