/** Decides which hosts `shoal setup --upgrade` upgrades, and in which order. Pure. */

import type { ListedNode } from '../../proto/api/docker.ts';
import { dataPlaneOf } from '../../proto/networks/data-plane.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { encryptionLabel } from '../../proto/objects/node-labels.ts';
import { shoalLine } from '../../proto/syntax/recommended-commands.ts';
import { compareVersions, isSupportedBy } from '../../proto/syntax/release.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { type EncryptionPlan, planEncryption, unchangedEncryption } from './encryption-plan.ts';
import { type Facts, type HostFacts, isHealthy, isMember, nodeOf, unnamedNodes, versionOf } from './facts.ts';
import { clusterFaults, hostFaults, type Release } from './host-faults.ts';

export interface UpgradePlan {
  readonly faults: readonly string[];
  readonly notes: readonly string[];
  /** Hosts that an interrupted run left half installed or locked. The cluster may not answer before they are repaired. */
  readonly interrupted: readonly HostFacts[];
  /** Workers, then managers, with the leader last. */
  readonly hosts: readonly HostFacts[];
  /** Whether the last of `hosts` is the last manager with the old release. */
  readonly isFinal: boolean;
  readonly encryption: EncryptionPlan;
}

/** `encrypt` is the value of --encrypt. */
export function planUpgrade(facts: Facts, release: Release, encrypt?: boolean): UpgradePlan {
  const { cluster } = facts;
  const { version } = release;
  const interrupted = facts.hosts.filter(
    (host) => isMember(host) && (host.shoal?.isComplete === false || host.swarm?.LocalNodeState === 'locked'),
  );
  const rank = (host: HostFacts) => {
    const status = nodeOf(host, cluster)?.ManagerStatus;
    return status ? (status.Leader ? 2 : 1) : 0;
  };
  const hosts = facts.hosts
    .filter(({ shoal }) => shoal?.version !== version)
    .sort((a, b) => rank(a) - rank(b));
  const nodes = cluster?.nodes ?? [];
  const unnamed = unnamedNodes(facts);
  const left = unnamed.filter((node) => (versionOf(node) ?? version) !== version);
  const unwell = nodes.filter(
    (node) => !isHealthy(node) && (!unnamed.includes(node) || node.Spec.Role === 'manager'),
  );
  const faults = [
    ...hostFaults(facts, release, true),
    ...facts.hosts.flatMap(({ name, shoal }) => (shoal ? stepFaults(name, shoal.version, version) : [])),
    ...left.flatMap((node) => stepFaults(nodeName(node), versionOf(node)!, version)),
  ];
  if (interrupted.length === 0) faults.push(...clusterFaults(facts));
  if (interrupted.length === 0 && hosts.length > 0)
    faults.push(
      ...unwell.map(
        (node) =>
          `${nodeName(node)}: it is not Ready or not Reachable, so the upgrade is not safe: see "${shoalLine(['doctor'])}"`,
      ),
    );
  const isLastRun = !left.some(({ ManagerStatus }) => ManagerStatus);
  // The test needs the new release on all managers.
  const mayEncrypt =
    cluster && !cluster.isEncrypted && isLastRun && (encrypt || !cluster.hasDeclinedEncryption);
  return {
    faults,
    notes:
      left.length > 0
        ? [`the command does not name ${shortList(left.map(nodeName))}, so the old release stays there`]
        : [],
    interrupted,
    hosts,
    isFinal: hosts.some((host) => rank(host) > 0) && isLastRun,
    encryption: mayEncrypt
      ? planEncryption(encrypt, withoutKernelWireguard(facts, hosts))
      : unchangedEncryption,
  };
}

/** The `upgraded` hosts get the tools for WireGuard, so only their kernels matter. The other nodes must already use it. */
function withoutKernelWireguard({ cluster }: Facts, upgraded: readonly HostFacts[]): string[] {
  const lacks = (node: ListedNode) => {
    const { kind } = dataPlaneOf(node);
    if (kind !== 'vxlan') return kind !== 'local';
    const host = upgraded.find((one) => nodeOf(one, cluster) === node);
    return (
      !host?.has.includes('kernel-wireguard') &&
      node.Description.Engine.Labels[encryptionLabel] !== 'wireguard'
    );
  };
  return cluster?.nodes.filter(lacks).map(nodeName) ?? [];
}

function stepFaults(name: string, from: string, to: string): string[] {
  if (compareVersions(from, to) > 0)
    return [
      `${name}: it runs Shoal ${from}, and setup does not go back to ${to} (docs/upgrade.md#going-back)`,
    ];
  return isSupportedBy(to, from)
    ? []
    : [
        `${name}: it runs Shoal ${from}, and only consecutive releases work together: upgrade to each release before ${to} in turn`,
      ];
}
