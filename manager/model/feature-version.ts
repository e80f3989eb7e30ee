/**
 * The cluster's feature version, which says what its log and snapshots may contain. The leader raises the version when all
 * managers support a higher one, and never lowers it. Managers learn what their peers support from the protocol version of their
 * links. After a raise, they accept no link with a lower version.
 */

import { nodeName } from '../../proto/objects/node.ts';
import { daemonVersionLabel } from '../../proto/objects/node-labels.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { compareVersions } from '../../proto/syntax/release.ts';
import type { Change } from './change.ts';
import { type Kind, tables } from './tables.ts';
import { nodeNameById, type View } from './view.ts';

/** The first release with each feature version. A new version also needs its number in link-version.ts. */
const releases: Readonly<Record<number, string>> = { 1: '0.1.0', 2: '0.3.0', 3: '0.4.0', 4: '0.5.0' };

export const latestFeatureVersion = Math.max(...Object.keys(releases).map(Number));

/** A member of the Raft group, as one manager sees it. */
export interface OtherManager {
  readonly nodeId: string;
  readonly address: string;
  /** The protocol version of the link to that manager; undefined while there is no link. */
  readonly linkVersion?: number | undefined;
}

export function featureVersionOf(view: Pick<View, 'cluster'>): number {
  return view.cluster()?.FeatureVersion ?? 1;
}

/**
 * Whether every manager runs this release, and no manager of the previous one can return. This is the only test of the managers' age. When the next
 * release begins, delete its callers' other branches.
 */
export function areManagersUpgraded(view: Pick<View, 'cluster'>): boolean {
  return featureVersionOf(view) >= latestFeatureVersion;
}

export function canStore(view: Pick<View, 'cluster'>, kind: Kind): boolean {
  return tables[kind].since <= featureVersionOf(view);
}

/** Returns the managers that are not known to support `version`. This includes down managers, which may return with an older release. */
function lacking(others: readonly OtherManager[], version: number): OtherManager[] {
  return others.filter(({ linkVersion = 0 }) => linkVersion < version);
}

/** Returns the change to the next feature version, if all other managers support that version. */
export function raiseFeatureVersion(view: View, others: readonly OtherManager[]): Change[] {
  const cluster = view.cluster();
  const FeatureVersion = featureVersionOf(view) + 1;
  if (!cluster || FeatureVersion > latestFeatureVersion || lacking(others, FeatureVersion).length > 0)
    return [];
  return [{ op: 'update', kind: 'cluster', object: { ...cluster, FeatureVersion } }];
}

/** Throws 'failed-precondition' when the cluster can't store `changes` yet. The error lists the managers to upgrade. */
export function requireFeatures(
  view: View,
  changes: readonly Change[],
  others: () => readonly OtherManager[],
): void {
  const present = featureVersionOf(view);
  const kind = changes.find((change) => tables[change.kind].since > present)?.kind;
  if (kind === undefined) return;
  const { since } = tables[kind];
  const steps = lacking(others(), since).map(({ nodeId, address, linkVersion }) => {
    const name = nodeNameById(view, nodeId);
    return linkVersion
      ? `upgrade ${name} (${address})`
      : `start or demote ${name} (${address}), which does not respond`;
  });
  throw new ShoalError(
    'failed-precondition',
    `this ${kind} can't be stored until all managers run Shoal ${releases[since]} or newer: ${steps.join('; ') || 'they do now, so try again'} (docs/upgrade.md)`,
  );
}

/**
 * Throws 'failed-precondition' while the cluster's feature version is below `version`. The error lists the managers to upgrade. `what` is the subject of
 * the message, such as "loading a dump".
 */
export function requireFeatureVersion(view: View, version: number, what: string): void {
  if (featureVersionOf(view) >= version) return;
  const older = view
    .list('node')
    .filter(({ ManagerStatus }) => ManagerStatus !== undefined)
    .filter(({ Description }) => !supports(Description.Engine.Labels[daemonVersionLabel], version))
    .map(nodeName);
  const step =
    older.length > 0
      ? `upgrade ${older.join(', ')}`
      : 'start or demote the managers that are down, then try again';
  throw new ShoalError(
    'failed-precondition',
    `${what} needs Shoal ${releases[version]} or newer on all managers: ${step} (docs/upgrade.md)`,
  );
}

function supports(release: string | undefined, version: number): boolean {
  return version === 1 || compareVersions(release ?? '', releases[version]!) >= 0;
}

/** Throws 'failed-precondition' when a node that runs `release` is too old to become a manager of this cluster. */
export function requireManagerRelease(view: View, node: string, release: string | undefined): void {
  const version = featureVersionOf(view);
  if (supports(release, version)) return;
  throw new ShoalError(
    'failed-precondition',
    `${node} runs ${release ? `Shoal ${release}` : 'an older release'}, but the managers of this cluster need Shoal ${releases[version]} or newer. Upgrade shoald on that node, or use it as a worker (docs/upgrade.md)`,
  );
}
