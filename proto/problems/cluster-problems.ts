/** Problems of the nodes together: the number of managers, their quorum, and versions. Pure. */
import type { Problem } from '../api/problems.ts';
import { daemonVersionLabel } from '../objects/node-labels.ts';
import { groupBy } from '../runtime/grouping.ts';
import { isOurs, type NamedNode } from './examined-nodes.ts';
import { changedAtMs, problemOf, someOf, theCluster } from './problem.ts';

export function clusterProblems(nodes: readonly NamedNode[], nowMs: number): Problem[] {
  const spare = nodes.filter(
    ({ node }) => node.Spec.Role === 'worker' && node.Status.State === 'ready' && isOurs(node),
  );
  return [
    ...quorumProblems(nodes, spare),
    ...managerCountProblems(nodes, spare, nowMs),
    ...versionProblems(nodes, nowMs),
  ];
}

function isUnreachable({ node }: NamedNode): boolean {
  return node.ManagerStatus?.Reachability === 'unreachable';
}

function quorumProblems(nodes: readonly NamedNode[], spare: readonly NamedNode[]): Problem[] {
  const members = nodes.filter(({ node }) => node.ManagerStatus);
  const lost = members.filter(isUnreachable);
  const [first] = lost;
  const quorum = Math.floor(members.length / 2) + 1;
  if (!first || members.length - lost.length > quorum) return [];
  const names = someOf(lost.map(({ name }) => name));
  const replace = spare[0]
    ? `to replace it: shoal node promote ${spare[0].reference} --demote ${first.reference}`
    : `to replace it: shoal node demote ${first.reference}, then add a host with \`shoal swarm join-token manager\``;
  return [
    problemOf(theCluster, 'quorum-at-risk', {
      Cause: `the next lost manager ends the quorum: ${names} can’t be reached, and ${quorum} of the ${members.length} managers are needed for any change`,
      Remedies: [`on ${first.name}: systemctl start shoald`, replace, 'until then, restart no other manager'],
      sinceMs: Math.max(...lost.map(({ node }) => node.Private?.DownSince ?? changedAtMs(node))),
      isPlanned: lost.every(({ node }) => node.Status.RestartingUntil !== undefined),
    }),
  ];
}

function managerCountProblems(
  nodes: readonly NamedNode[],
  spare: readonly NamedNode[],
  sinceMs: number,
): Problem[] {
  const managers = nodes.filter(({ node }) => node.Spec.Role === 'manager');
  const advice = (Cause: string, remedy: string) => [
    problemOf(theCluster, 'configuration', {
      topic: 'managers',
      Cause,
      Remedies: [remedy],
      sinceMs,
    }),
  ];
  if (managers.length === 1 && nodes.length >= 3) {
    const names = spare.slice(0, 2).map(({ reference }) => reference);
    return advice(
      'there is one manager: if it fails, the cluster can no longer be changed',
      names.length === 2
        ? `shoal node promote ${names.join(' ')}`
        : 'add two managers: `shoal swarm join-token manager`',
    );
  }
  if (managers.length === 0 || managers.length % 2 === 1) return [];
  const lost = managers.find(isUnreachable);
  const candidate = lost ? undefined : spare[0];
  const other = lost ?? managers.find(({ node }) => !node.ManagerStatus?.Leader) ?? managers[0]!;
  return advice(
    `there are ${managers.length} managers: they tolerate the loss of ${managers.length / 2 - 1}, the same as ${managers.length - 1} would`,
    candidate ? `shoal node promote ${candidate.reference}` : `shoal node demote ${other.reference}`,
  );
}

function versionProblems(nodes: readonly NamedNode[], sinceMs: number): Problem[] {
  const ours = nodes.filter(({ node }) => isOurs(node));
  const versions = groupBy(ours, ({ node }) => node.Description.Engine.Labels[daemonVersionLabel] ?? '0.1.0');
  if (versions.size < 2) return [];
  const list = [...versions].map(
    ([version, some]) => `${version} on ${someOf(some.map(({ name }) => name))}`,
  );
  return [
    problemOf(theCluster, 'configuration', {
      topic: 'versions',
      Cause: `nodes have different versions of Shoal: ${list.join('; ')}`,
      Remedies: [
        'finish the upgrade: install the newest version on all of them. Create a backup first, because there is no way back after the last manager (docs/upgrade.md)',
      ],
      sinceMs,
    }),
  ];
}
