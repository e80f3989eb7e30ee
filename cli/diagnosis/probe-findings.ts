/** Evaluates the test DNS queries and connections that were sent from tasks, and finds the cause of each failure. Pure. */
import type { FailedProbe, HostCheck, HostChecks, PortPath } from '../../proto/objects/host-checks.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import { hungNamesRemedy, natRemedies, readOnly, withoutNat } from '../../proto/problems/remedies.ts';
import { plural, shortList } from '../../proto/syntax/wording.ts';
import { type Finding, finding } from './finding.ts';
import { type Cause, causesOf } from './firewall-remedies.ts';

/** A group of probes that failed for the same cause on the same node. */
interface Group {
  readonly nodeId: NodeId;
  readonly cause: Cause | undefined;
  readonly probes: FailedProbe[];
}

type NameOf = (id: NodeId) => string;

export function probeFindings(checks: HostChecks, names: ReadonlyMap<string, string>): Finding[] {
  const nameOf: NameOf = (id) => names.get(id) ?? id;
  return [
    ...groupsOf(checks).map((group) => groupFinding(group, nameOf)),
    ...checks.Hosts.flatMap((host) => [
      ...masqueradeFindings(nameOf(host.NodeID), host),
      ...untestedFindings(nameOf(host.NodeID), host),
    ]),
  ];
}

function groupsOf(checks: HostChecks): Group[] {
  const { FailedProbes = [], BlockedPorts, UnknownSources = [], Hosts, DataPathPort = 0 } = checks;
  const broken = [...BlockedPorts, ...UnknownSources];
  const firewalls = new Map(Hosts.map(({ NodeID, Firewall }) => [NodeID, Firewall]));
  const groups = new Map<string, Group>();
  for (const probe of FailedProbes) {
    // Skip probes that a blocked port explains, because the port has its own finding.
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

function groupFinding({ nodeId, cause, probes }: Group, nameOf: NameOf): Finding {
  const where = nameOf(nodeId);
  const symptoms = symptomsOf(nodeId, probes, nameOf).join('; ');
  if (cause) {
    const advice = [
      { Text: 'to allow this traffic', Command: cause.command, Host: where },
      ...(cause.permanently ? [{ Text: cause.permanently }] : []),
    ];
    return finding(where, `${symptoms}, because ${cause.reason}`, ...advice);
  }
  const search =
    probes[0]?.Kind === 'dns'
      ? 'look for errors of shoal-names, and for a rule that drops packets from the interfaces shoal*'
      : 'look for errors, and for a rule that drops forwarded packets of the interfaces shoal* on the nodes named; for example';
  const compare = readOnly(
    'to compare its network configuration with the desired state',
    `shoal network diff ${where}`,
  );
  const restart = probes[0]?.Kind === 'dns' ? [hungNamesRemedy(where)] : [];
  return finding(
    where,
    symptoms,
    compare,
    readOnly(search, 'journalctl -u shoald; nft list ruleset', where),
    ...restart,
  );
}

function symptomsOf(nodeId: NodeId, probes: readonly FailedProbe[], nameOf: NameOf): string[] {
  const list = (names: readonly string[]) => shortList([...new Set(names)].sort());
  const symptom = (kind: FailedProbe['Kind'], words: (failed: FailedProbe[]) => string) => {
    const failed = probes.filter(({ Kind }) => Kind === kind);
    if (failed.length === 0) return [];
    const networks = failed.map(({ Network }) => Network);
    return [`${words(failed)} (${plural(new Set(networks).size, 'network')} ${list(networks)})`];
  };
  const others = (failed: FailedProbe[]) =>
    list(failed.map(({ From, To }) => nameOf(From === nodeId ? To : From)));
  return [
    ...symptom('dns', () => 'DNS queries of its tasks get no answer'),
    ...symptom('virtual-address', () => 'its tasks can’t connect to virtual addresses of services'),
    ...symptom('task', (failed) => `connections between its tasks and those on ${others(failed)} fail`),
  ];
}

function masqueradeFindings(where: string, { NetworksWithoutNat = [] }: HostCheck): Finding[] {
  if (NetworksWithoutNat.length === 0) return [];
  return [finding(where, withoutNat(shortList(NetworksWithoutNat)), ...natRemedies(where))];
}

function untestedFindings(where: string, { ProbeError }: HostCheck): Finding[] {
  if (!ProbeError) return [];
  const remedy = readOnly('run shoal doctor again; if the problem persists', 'journalctl -u shoald', where);
  return [finding(where, `not all networks of its tasks could be tested: ${ProbeError}`, remedy)];
}
