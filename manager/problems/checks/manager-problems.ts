/** Finds managers whose address has changed, and managers that have not got their vote. Pure. */

import type { Problem } from '../../../proto/api/problems.ts';
import { ownAddresses } from '../../../proto/networks/nat.ts';
import type { PortPath } from '../../../proto/objects/host-checks.ts';
import { hasVote, nodeName } from '../../../proto/objects/node.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { readOnly } from '../../../proto/problems/remedies.ts';
import { parseAddress } from '../../../proto/syntax/ip-address.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { NamedNode } from '../../model/named-nodes.ts';
import { type Details, problemOf } from '../../model/problem.ts';
import { type Nodes, nodeFault } from './faults.ts';

/** Returns the problems that the store shows. */
export function managerProblems({ node, name, reference }: NamedNode, sinceMs: number): Problem[] {
  const object = { Type: 'node', ID: node.ID, Name: name } as const;
  if (isLostAtOldAddress(node))
    return [problemOf(object, 'manager', { topic: 'manager-address', ...wrongAddress(node), sinceMs })];
  if (node.Spec.Role !== 'manager' || node.Status.State !== 'ready' || hasVote(node)) return [];
  const wait = 'a new manager needs a moment to catch up; if this persists, see why';
  return [
    problemOf(object, 'manager', {
      topic: 'vote',
      Cause: 'it is meant to be a manager, but has no vote yet',
      Advice: [
        readOnly(wait, 'journalctl -u shoald', nodeName(node)),
        { Text: 'to make it a worker again', Command: `${shoal} node demote ${reference}` },
      ],
      sinceMs,
    }),
  ];
}

/** A manager with a new address counts as reachable while the leader receives its vote requests. Only its port shows the fault then. */
export function blockedManagerProblems(nodes: Nodes, blocked: readonly PortPath[]): Problem[] {
  const ids = new Set(blocked.flatMap(({ To, Use }) => (Use === 'cluster' ? To : [])));
  return [...ids]
    .map((id) => nodes.get(id)!)
    .filter(hasTwoAddresses)
    .map((node) => nodeFault(node, 'manager-address', wrongAddress(node)));
}

/** Whether a wrong address of `target` explains a closed port. If the manager's host has both addresses, a firewall may still be the cause. */
export function explainsClosedPort(target: ClusterNode, { Use }: PortPath): boolean {
  if (Use !== 'cluster' || !isLostAtOldAddress(target)) return false;
  const own = ownAddresses(target);
  return !(own.includes(target.Status.Addr) && own.includes(advertisedHost(target)));
}

function isLostAtOldAddress(node: ClusterNode): boolean {
  return node.ManagerStatus?.Reachability !== 'reachable' && hasTwoAddresses(node);
}

function hasTwoAddresses(node: ClusterNode): boolean {
  const advertised = advertisedHost(node);
  if (node.Status.State !== 'ready' || advertised === '' || advertised === node.Status.Addr) return false;
  return parseAddress(advertised) !== undefined;
}

function advertisedHost({ ManagerStatus }: ClusterNode): string {
  return ManagerStatus?.Addr.replace(/:\d+$/, '') ?? '';
}

function wrongAddress(node: ClusterNode): Pick<Details, 'Cause' | 'Advice' | 'Explains'> {
  const { Addr } = node.Status;
  return {
    Cause: `it advertises ${advertisedHost(node)} to the other managers, but connects from ${Addr}`,
    Advice: [
      {
        Text: `if its address has changed or it is behind NAT, set "advertise-addr" to "${Addr}" in /etc/shoal/shoald.json, and then`,
        Command: 'systemctl restart shoald',
        Host: nodeName(node),
      },
    ],
    Explains: [`node/${node.ID}/node-down`],
  };
}
