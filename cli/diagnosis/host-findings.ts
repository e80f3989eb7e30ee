/** Turns the measurements of ports, clocks, disks and certificates on the hosts into findings. Pure. */

import type { ListedNode } from '../../proto/api/docker.ts';
import type { Remedy } from '../../proto/api/problems.ts';
import { isBehindNat } from '../../proto/networks/nat.ts';
import type {
  CheckedDisk,
  HostCheck,
  HostChecks,
  LargestLog,
  PortPath,
} from '../../proto/objects/host-checks.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { clockRemedies, pruneRemedy, readOnly } from '../../proto/problems/remedies.ts';
import { groupBy } from '../../proto/runtime/grouping.ts';
import { expiryOf, spanOf } from '../../proto/syntax/duration.ts';
import { formatSize } from '../../proto/syntax/quantity.ts';
import { shellLine } from '../../proto/syntax/shell-line.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { entryFindings } from './entry-findings.ts';
import { type Finding, finding, remedies } from './finding.ts';
import { droppingRulesCommand, openPortCommand, senderRemedies } from './firewall-remedies.ts';
import { natFindings } from './nat-findings.ts';
import { probeFindings } from './probe-findings.ts';

const dayMs = 24 * 3_600_000;
const toleratedSkewMs = 1_000;
const fullShare = 0.85;
/** Nodes normally renew their certificates before 80 % of the lifetime has passed. */
const overdueShare = 0.85;
const rootWarningMs = 180 * dayMs;

const portUses: Readonly<Record<PortPath['Use'], string>> = {
  cluster: 'managers',
  gossip: 'networks of stock engines',
  vxlan: 'vxlan, for networks',
  wireguard: 'WireGuard, for encrypted networks',
  routes: 'routes',
};

export function hostFindings(nodes: readonly ListedNode[], checks: HostChecks): Finding[] {
  const byId = new Map(nodes.map((node) => [node.ID, node]));
  const names = new Map(nodes.map((node) => [node.ID, nodeName(node)]));
  const reference = referenceClock(checks.Hosts);
  return [
    ...rootFindings(checks),
    ...natFindings(nodes, checks),
    ...portFindings(checks, names),
    ...probeFindings(checks, names),
    ...entryFindings(nodes, checks),
    ...checks.Hosts.flatMap((host) => {
      const node = byId.get(host.NodeID);
      if (!node) return [];
      return [
        ...errorFindings(nodeName(node), host),
        ...routePortFindings(node, host),
        ...clockFindings(nodeName(node), host, reference),
        ...(host.Disks ?? []).flatMap((disk) => diskFindings(node, disk, checks.HasCleanupPolicy)),
        ...unmeasuredDiskFindings(nodeName(node), host),
        ...certificateFindings(node, host, checks.NowMs),
      ];
    }),
  ];
}

function errorFindings(where: string, host: HostCheck): Finding[] {
  if (!host.Error) return [];
  const remedy = readOnly('run shoal doctor again; if the problem persists', 'journalctl -u shoald', where);
  return [finding(where, `its host could not be checked: ${host.Error}`, remedy)];
}

/** Returns the closed ports of WireGuard. Nodes that can't reach each other without encryption either don't count, because they lose nothing. */
export function wireguardFindings(nodes: readonly ListedNode[], checks: HostChecks): Finding[] {
  const closed = new Set(checks.BlockedPorts.map(({ From, To, Use }) => `${From} ${To} ${Use}`));
  const BlockedPorts = checks.BlockedPorts.filter(
    ({ From, To, Use }) =>
      Use === 'wireguard' && !(closed.has(`${From} ${To} vxlan`) && closed.has(`${To} ${From} vxlan`)),
  );
  const ofWireguard = { ...checks, BlockedPorts, UnknownSources: [], IsEncrypted: true };
  const names = new Map(nodes.map((node) => [node.ID, nodeName(node)]));
  return [...portFindings(ofWireguard, names), ...natFindings(nodes, ofWireguard)];
}

/** Returns one finding for each port of a node that a firewall blocks. */
function portFindings({ BlockedPorts, Hosts }: HostChecks, names: ReadonlyMap<string, string>): Finding[] {
  const groups = groupBy(
    BlockedPorts.filter(({ IsBehindNat }) => !IsBehindNat),
    ({ To, Port, Protocol }) => `${To} ${Port} ${Protocol}`,
  );
  return [...groups.values()].map((paths) => {
    const { To, Address, Port, Protocol, Use } = paths[0]!;
    const where = names.get(To) ?? To;
    const senders = shortList(paths.map(({ From }) => names.get(From) ?? From));
    const sources = [...new Set(paths.map(({ FromAddress }) => FromAddress))];
    const firewall = Hosts.find(({ NodeID }) => NodeID === To)?.Firewall;
    return finding(
      where,
      `${Port}/${Protocol} (${portUses[Use]}) at ${Address} can’t be reached from ${senders}`,
      { Text: 'to open the port', Command: openPortCommand(firewall, paths[0]!, sources), Host: where },
      ...senderRemedies(paths, Hosts, names),
      readOnly('if it stays closed, to find the rule that drops the packets', droppingRulesCommand, where),
      { Text: 'allow it permanently in the firewalls of these hosts and of your provider' },
    );
  });
}

function routePortFindings(node: ListedNode, { ClosedRoutePorts = [], Firewall }: HostCheck): Finding[] {
  if (ClosedRoutePorts.length === 0) return [];
  const where = nodeName(node);
  const isByRules = ClosedRoutePorts.every((port) => Firewall?.PortsWithoutRule?.includes(port));
  const ports = ClosedRoutePorts.map((port) => `${port}/tcp`).join(' and ');
  if (!isByRules && isBehindNat(node)) {
    const what = `it serves routes, but is behind NAT, and another node can’t reach ${ports} at ${node.Status.Addr}`;
    const Text = `if clients should connect to it, forward ${ports} in its router, or allow that in its provider’s firewall`;
    return [{ ...finding(where, what, { Text }), note: true }];
  }
  const commands = ClosedRoutePorts.map((Port) =>
    openPortCommand(Firewall, { Address: node.Status.Addr, Port, Protocol: 'tcp' }),
  );
  const what = `it serves routes, but ${isByRules ? 'its firewall blocks' : 'another node can’t reach'} ${ports}`;
  const open = { Text: `to open ${ports}`, Command: commands.join(' && '), Host: where };
  const Text = 'allow it permanently in the firewalls of this host and of your provider';
  return [finding(where, what, open, { Text })];
}

type ClockReading = NonNullable<HostCheck['Clock']>;

/**
 * Returns the median clock as the reference. If the leader's clock is wrong, only the leader is then reported. Of two medians, the reading closer to the
 * leader's clock is used.
 */
function referenceClock(hosts: readonly HostCheck[]): ClockReading | undefined {
  const clocks = hosts.flatMap(({ Clock }) => Clock ?? []).sort((a, b) => a.AheadMs - b.AheadMs);
  const middle = clocks.slice(Math.floor((clocks.length - 1) / 2), Math.floor(clocks.length / 2) + 1);
  return middle.sort((a, b) => Math.abs(a.AheadMs) - Math.abs(b.AheadMs))[0];
}

function clockFindings(where: string, { Clock }: HostCheck, reference: ClockReading | undefined): Finding[] {
  if (!Clock || !reference) return [];
  const aheadMs = Clock.AheadMs - reference.AheadMs;
  if (Math.abs(aheadMs) - Clock.WithinMs - reference.WithinMs <= toleratedSkewMs) return [];
  const what = `its clock is ${spanOf(aheadMs)} ${aheadMs > 0 ? 'ahead of' : 'behind'} the cluster’s`;
  return [{ where, what, kind: 'clock', ...remedies(...clockRemedies('to synchronize it', where)) }];
}

function diskFindings(node: ListedNode, disk: CheckedDisk, hasPolicy: boolean): Finding[] {
  const { Path, HasImages, UsedShare, UsedInodeShare } = disk;
  const share = Math.max(UsedShare, UsedInodeShare);
  if (share <= fullShare) return [];
  const where = nodeName(node);
  const lacksInodes = UsedInodeShare > UsedShare;
  const percent = Math.ceil(share * 100);
  const what = `the disk of ${Path} ${lacksInodes ? `has used ${percent} % of its inodes` : `is ${percent} % full`}`;
  const du = `du ${lacksInodes ? '-xh --inodes' : '-xah'} -d 3 "$(stat -c %m ${shellLine([Path])})" | sort -h | tail`;
  const search = readOnly('to see what uses the disk', du, where);
  const ofLog = disk.LargestLog && !lacksInodes ? logRemedies(disk.LargestLog, where) : [];
  if (!HasImages) return [{ where, what, kind: 'disk-full', ...remedies(...ofLog, search) }];
  const policy = {
    Text: 'to remove unused images and stopped containers from now on',
    Command: 'shoal swarm update --cleanup-after 168h --cleanup-min-free 20%',
  };
  const fix = { action: 'prune-images', nodeId: node.ID } as const;
  const advice = remedies(...ofLog, pruneRemedy, ...(hasPolicy ? [] : [policy]), search);
  return [{ where, what, kind: 'disk-full', ...advice, fix }];
}

/** The log is emptied first, because a replaced container keeps its log, and a new container needs free space. */
function logRemedies({ Path, Bytes, Container, Service }: LargestLog, Host: string): Remedy[] {
  const file = shellLine([Path]);
  const Text = `to delete the largest log, ${formatSize(Bytes, 1)} of container ${Container}`;
  const empty = { Text, Command: `truncate -s 0 ${file} && rm -f ${file}.*`, Host };
  const replace = 'then, to replace the container with one that has the current log limit';
  return Service ? [empty, { Text: replace, Command: `shoal service update --force ${Service}` }] : [empty];
}

function unmeasuredDiskFindings(where: string, { UnmeasuredDisk: path }: HostCheck): Finding[] {
  if (!path) return [];
  const what = `--cleanup-min-free has no effect: shoald can’t measure the disk of ${path}`;
  const mount = {
    Text: `if shoald runs in a container on ${where}, start it with: -v ${shellLine([`${path}:${path}:ro`])}`,
  };
  const Command = 'shoal swarm update --cleanup-after 168h --cleanup-min-free 0%';
  return [finding(where, what, mount, { Text: 'otherwise clean up by age only', Command })];
}

function certificateFindings(node: ListedNode, { Certificate }: HostCheck, nowMs: number): Finding[] {
  if (!Certificate) return [];
  const { IssuedMs, ExpiresMs } = Certificate;
  if (nowMs < IssuedMs + overdueShare * (ExpiresMs - IssuedMs)) return [];
  const where = nodeName(node);
  const what = `its certificate ${expiryOf(ExpiresMs - nowMs)} and has not been renewed`;
  if (node.Status.State !== 'ready') {
    const Text = 'start the node, which renews the certificate; if it stays down, run shoal doctor again';
    return [finding(where, what, { Text })];
  }
  const renew = remedies(
    { Text: 'to renew it', Command: 'shoal doctor --fix' },
    readOnly('if that fails, see why', 'journalctl -u shoald', where),
  );
  return [{ where, what, ...renew, fix: { action: 'renew-certificate', nodeId: node.ID } }];
}

function rootFindings({ RootExpiresMs, NowMs }: HostChecks): Finding[] {
  if (RootExpiresMs - NowMs > rootWarningMs) return [];
  const what = `the root certificate ${expiryOf(RootExpiresMs - NowMs)}`;
  return [finding('cluster', what, { Text: 'to replace it', Command: 'shoal swarm ca --rotate' })];
}
