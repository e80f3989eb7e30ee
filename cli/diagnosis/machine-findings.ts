/** Finds machines whose address has changed. Pure. */

import { isIP } from 'node:net';
import type { ListedNode, SwarmInfo } from '../../proto/api/docker.ts';
import type { PortPath } from '../../proto/objects/host-checks.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { type Finding, remedies } from './finding.ts';

export function movedManagerFindings(node: ListedNode, blockedPorts: readonly PortPath[]): Finding[] {
  const { Status, ManagerStatus } = node;
  if (ManagerStatus === undefined || Status.State !== 'ready') return [];
  // Check the ports too, because a manager with a new address counts as reachable while the leader receives its vote requests.
  const isBlocked = blockedPorts.some(({ To, Use }) => To === node.ID && Use === 'cluster');
  if (ManagerStatus.Reachability === 'reachable' && !isBlocked) return [];
  const advertised = ManagerStatus.Addr.replace(/:\d+$/, '');
  if (isIP(advertised) === 0 || advertised === Status.Addr) return [];
  const where = nodeName(node);
  return [
    {
      where,
      what: `it advertises ${advertised} to the other managers, but connects from ${Status.Addr}`,
      ...remedies({
        Text: `if its address has changed, on ${where}: set "advertise-addr" to "${Status.Addr}" in /etc/shoal/shoald.json, then systemctl restart shoald`,
      }),
    },
  ];
}

/** Reports a manager whose host lacks its advertised address. This finding explains most other findings, so it comes first. */
export function ownAddressFindings(
  nodes: readonly ListedNode[],
  asked: Pick<SwarmInfo, 'NodeID' | 'AddressWarning' | 'AddressProblem'> | undefined,
): Finding[] {
  if (!asked?.AddressWarning) return [];
  const node = nodes.find(({ ID }) => ID === asked.NodeID);
  const { Cause: what = asked.AddressWarning, Remedies: steps = [] } = asked.AddressProblem ?? {};
  return [
    { where: node ? nodeName(node) : 'this node', what, ...remedies(...steps.map((Text) => ({ Text }))) },
  ];
}
