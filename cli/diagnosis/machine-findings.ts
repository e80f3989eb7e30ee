/** Finds machines whose address has changed, nodes that have never connected, and managers that have not got their vote. Pure. */

import { isIP } from 'node:net';
import type { ListedNode, SwarmInfo } from '../../proto/api/docker.ts';
import { ownAddresses } from '../../proto/networks/nat.ts';
import type { HostChecks, PortPath } from '../../proto/objects/host-checks.ts';
import { hasVote, nodeName } from '../../proto/objects/node.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { type Finding, finding, remedies } from './finding.ts';

/** A node connects within seconds after it got its certificate, or within this time on a busy host. */
const joinGraceMs = 60_000;

export function movedManagerFindings(node: ListedNode, blockedPorts: readonly PortPath[]): Finding[] {
  const { Status, ManagerStatus } = node;
  if (ManagerStatus === undefined || Status.State !== 'ready') return [];
  // Check the ports too, because a manager with a new address counts as reachable while the leader receives its vote requests.
  const isBlocked = blockedPorts.some(({ To, Use }) => To === node.ID && Use === 'cluster');
  if (ManagerStatus.Reachability === 'reachable' && !isBlocked) return [];
  const advertised = advertisedHost(node);
  if (isIP(advertised) === 0 || advertised === Status.Addr) return [];
  const where = nodeName(node);
  const what = `it advertises ${advertised} to the other managers, but connects from ${Status.Addr}`;
  const Text = `if its address has changed or it is behind NAT, on ${where}: set "advertise-addr" to "${Status.Addr}" in /etc/shoal/shoald.json, then systemctl restart shoald`;
  return [finding(where, what, { Text })];
}

/** Leaves out the closed ports that a manager's wrong address explains. If the manager has both addresses, a firewall may still be the cause. */
export function withoutMovedManagers(nodes: readonly ListedNode[], checks: HostChecks): HostChecks {
  const moved = nodes.filter((node) => {
    const own = ownAddresses(node);
    const hasBoth = own.includes(node.Status.Addr) && own.includes(advertisedHost(node));
    return !hasBoth && movedManagerFindings(node, []).length > 0;
  });
  const isExplained = ({ To, Use }: PortPath) => Use === 'cluster' && moved.some(({ ID }) => ID === To);
  return { ...checks, BlockedPorts: checks.BlockedPorts.filter((path) => !isExplained(path)) };
}

/** `nowMs` is the leader's time, if known. */
export function unregisteredFinding({ ID, Spec, CreatedAt }: ListedNode, nowMs = Infinity): Finding {
  const isJoining = nowMs - Date.parse(CreatedAt) < joinGraceMs;
  const demote = Spec.Role === 'manager' ? `shoal node demote ${ID} && ` : '';
  return {
    where: ID,
    what: `this node got a certificate to join the cluster, but has ${isJoining ? 'not connected yet' : 'never connected'}`,
    ...(isJoining && { note: true }),
    kind: 'node-down',
    since: CreatedAt,
    ...remedies(
      { Text: 'if a machine is still joining, let it reach the managers’ port (2377/tcp by default)' },
      { Text: 'if its join failed, or it has joined again', Command: `${demote}shoal node rm ${ID}` },
    ),
  };
}

export function nonVoterFindings(node: ListedNode): Finding[] {
  if (node.Spec.Role !== 'manager' || node.Status.State !== 'ready' || hasVote(node)) return [];
  if (movedManagerFindings(node, []).length > 0) return [];
  const where = nodeName(node);
  const advice = remedies(
    readOnly(
      'a new manager needs a moment to catch up; if this persists, see why',
      'journalctl -u shoald',
      where,
    ),
    { Text: 'to make it a worker again', Command: `shoal node demote ${node.ID}` },
  );
  return [{ where, what: 'it is meant to be a manager, but has no vote yet', ...advice }];
}

function advertisedHost({ ManagerStatus }: ListedNode): string {
  return ManagerStatus?.Addr.replace(/:\d+$/, '') ?? '';
}

/** Reports a manager whose host lacks its advertised address. This finding explains most other findings, so it comes first. */
export function ownAddressFindings(
  nodes: readonly ListedNode[],
  asked: Pick<SwarmInfo, 'NodeID' | 'AddressWarning' | 'AddressProblem'> | undefined,
): Finding[] {
  if (!asked?.AddressWarning) return [];
  const node = nodes.find(({ ID }) => ID === asked.NodeID);
  const { Cause: what = asked.AddressWarning, Remedies: steps = [] } = asked.AddressProblem ?? {};
  return [finding(node ? nodeName(node) : 'this node', what, ...steps.map((Text) => ({ Text })))];
}
