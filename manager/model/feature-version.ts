/**
 * The cluster's feature version, which says what its log and snapshots may contain. The leader raises the version when all
 * managers support a higher one, and never lowers it (migrations/upgrade-step.ts).
 */
import { linkVersions } from '../../proto/rpc/link-version.ts';
import { isUpgraded } from '../../proto/rpc/upgraded.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import type { View } from './view.ts';

export const latestFeatureVersion = Math.max(...linkVersions);
export const previousFeatureVersion = Math.min(...linkVersions);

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

/** Throws 'failed-precondition' when a node that runs `release` is too old to become a manager of this cluster. */
export function requireManagerRelease(view: View, node: string, release: string | undefined): void {
  if (!areManagersUpgraded(view) || isUpgraded(release)) return;
  throw new ShoalError(
    'failed-precondition',
    `${node} runs ${release ? `Shoal ${release}` : 'an older release'}, but the managers of this cluster need Shoal ${packageVersion()}. Upgrade shoald on that node, or use it as a worker (docs/upgrade.md)`,
  );
}
