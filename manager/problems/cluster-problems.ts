/** Finds problems of the whole cluster: the number of managers, their quorum, and versions. Pure. */

import type { Problem, Remedy } from '../../proto/api/problems.ts';
import { isBehindNat } from '../../proto/networks/nat.ts';
import { hasVote, runsShoald } from '../../proto/objects/node.ts';
import { daemonVersionLabel } from '../../proto/objects/node-labels.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { isAgentUpgraded } from '../../proto/rpc/upgraded.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { type NamedNode, startRemedy } from '../model/named-nodes.ts';
import { changedAtMs, problemOf, theCluster } from '../model/problem.ts';

export function clusterProblems(nodes: readonly NamedNode[], nowMs: number): Problem[] {
  // Once all managers are upgraded, a worker with the previous release can't be promoted.
  const needsUpgrade = nodes.every(({ node }) => node.Spec.Role !== 'manager' || isAgentUpgraded(node));
  const ready = nodes
    .filter(({ node }) => node.Spec.Role === 'worker' && node.Status.State === 'ready' && runsShoald(node))
    .filter(({ node }) => !needsUpgrade || isAgentUpgraded(node));
  // Workers behind NAT come last, because other nodes may not reach them. Workers that share a router are left out.
  const byRouter = Map.groupBy(ready, ({ node }) => (isBehindNat(node) ? node.Status.Addr : ''));
  const alone = [...byRouter].flatMap(([router, some]) => (router && some.length === 1 ? some : []));
  const spare = [...(byRouter.get('') ?? []), ...alone];
  return [
    ...quorumProblems(nodes, spare),
    ...managerCountProblems(nodes, spare, nowMs),
    ...versionProblems(nodes, nowMs),
  ];
}

function versionOf({ node }: NamedNode): string {
  return node.Description.Engine.Labels?.[daemonVersionLabel] ?? 'an unknown version';
}

function isUnreachable({ node }: NamedNode): boolean {
  return node.ManagerStatus?.Reachability === 'unreachable';
}

function quorumProblems(nodes: readonly NamedNode[], spare: readonly NamedNode[]): Problem[] {
  const members = nodes.filter(({ node }) => hasVote(node));
  const lost = members.filter(isUnreachable);
  const [first] = lost;
  const quorum = Math.floor(members.length / 2) + 1;
  if (!first || members.length - lost.length > quorum) return [];
  const names = shortList(lost.map(({ name }) => name));
  const successor = nodes.find(({ node }) => node.Private.Replaces === first.node.ID);
  const replace = successor
    ? { Text: `${successor.name} replaces ${first.name} as soon as it has caught up` }
    : spare[0]
      ? {
          Text: `to replace ${first.name}`,
          Command: `${shoal} node promote ${spare[0].reference} --demote ${first.reference}`,
        }
      : {
          Text: `if ${first.name} is gone, demote it and then add another manager`,
          Command: `${shoal} node demote ${first.reference}`,
        };
  return [
    problemOf(theCluster, 'quorum-at-risk', {
      Cause: `the cluster will lose its quorum if one more manager fails: ${names} can’t be reached, and ${quorum} of the ${members.length} managers are needed for any change`,
      Advice: [startRemedy(first.node), replace, { Text: 'until then, don’t restart any other manager' }],
      sinceMs: Math.max(...lost.map(({ node }) => node.Private.DownSince ?? changedAtMs(node))),
      isPlanned: lost.every(({ node }) => node.Status.RestartingUntil !== undefined),
    }),
  ];
}

function managerCountProblems(
  nodes: readonly NamedNode[],
  spare: readonly NamedNode[],
  sinceMs: number,
): Problem[] {
  const managers = nodes.filter(({ node }) => node.Spec.Role === 'manager' && hasVote(node));
  const found = (Cause: string, ...Advice: Remedy[]) => [
    problemOf(theCluster, 'configuration', { topic: 'managers', Cause, Advice, sinceMs }),
  ];
  if (managers.length === 1 && nodes.length >= 3) {
    const cause = 'there is one manager: if it fails, the cluster can no longer be changed';
    return found(cause, moreManagers('two managers', 2, spare));
  }
  if (managers.length === 0 || managers.length % 2 === 1) return [];
  const cause =
    managers.length === 2
      ? 'there are 2 managers: if either fails, the cluster can no longer be changed'
      : `there are ${managers.length} managers: they tolerate the loss of ${managers.length / 2 - 1}, the same as ${managers.length - 1} would`;
  const demote = (Text: string, { reference }: NamedNode) => ({
    Text,
    Command: `${shoal} node demote ${reference}`,
  });
  const lost = managers.find(isUnreachable);
  if (lost) return found(cause, demote(`to demote ${lost.name}, which can’t be reached`, lost));
  const follower = managers.find(({ node }) => !node.ManagerStatus?.Leader) ?? managers[0]!;
  if (managers.length > 2) {
    const fewer = demote(`to keep ${managers.length - 1} managers`, follower);
    return found(cause, ...(spare.length > 0 ? [moreManagers('a manager', 1, spare)] : []), fewer);
  }
  // Suggest demotion only with fewer than three nodes. A larger cluster with a single manager would be reported as a problem too.
  const single = nodes.length < 3 ? [demote('if you have no third host, keep one manager', follower)] : [];
  return found(cause, moreManagers('a third manager', 1, spare), ...single);
}

function moreManagers(what: string, count: number, spare: readonly NamedNode[]): Remedy {
  if (spare.length < count)
    return readOnly(`add ${what}; to see how a new host joins`, `${shoal} swarm join-token manager`);
  const names = spare.slice(0, count).map(({ reference }) => reference);
  return { Text: `add ${what}`, Command: `${shoal} node promote ${names.join(' ')}` };
}

function versionProblems(nodes: readonly NamedNode[], sinceMs: number): Problem[] {
  const ours = nodes.filter(({ node }) => runsShoald(node));
  const versions = Map.groupBy(ours, versionOf);
  if (versions.size < 2) return [];
  const list = [...versions].map(
    ([version, some]) => `${version} on ${shortList(some.map(({ name }) => name))}`,
  );
  return [
    problemOf(theCluster, 'configuration', {
      topic: 'versions',
      Cause: `nodes have different versions of Shoal: ${list.join('; ')}`,
      Advice: [
        {
          Text: 'finish the upgrade: install the newest version on all of them. Create a backup first, because you can’t downgrade after the last manager is upgraded (docs/upgrade.md)',
        },
      ],
      sinceMs,
    }),
  ];
}
