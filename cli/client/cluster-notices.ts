/** What the client tells the user about the cluster and the manager that it uses. */
import { shellLine } from '../../proto/syntax/shell-line.ts';
import type { ClusterContext } from './contexts.ts';
import type { ManagerSwitch } from './manager-choice.ts';

/** Whether the user could mean another cluster than `clusterId`. `savedUrl` is the saved connection. */
export function knowsOtherClusters(
  contexts: readonly ClusterContext[],
  clusterId: string | undefined,
  savedUrl: string | undefined,
): boolean {
  if (contexts.some((context) => context.clusterId !== clusterId)) return true;
  // A saved connection may lead to a cluster that has no context.
  return savedUrl !== undefined && !contexts.some(({ managers }) => managers.includes(savedUrl));
}

export function clusterLine(name: string | undefined, url: string): string {
  return name ? `Cluster: ${name} (${url})` : `Host: ${url}`;
}

export function switchLines(
  { name, managers }: ClusterContext,
  { from, to, faults }: ManagerSwitch,
): string[] {
  const lines = faults.map((fault) => `Warning: ${fault}`);
  lines.push(`Using ${to}, another manager of cluster ${name}.`);
  if (from === managers[0]) {
    const others = managers.filter((url) => url !== to);
    lines.push(
      `The docker CLI uses only the first manager. To change that: shoal context create ${shellLine([name, to, ...others])}`,
    );
  }
  return lines;
}
