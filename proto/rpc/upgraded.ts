/** Compares another daemon's release with this one. When the next release begins, delete the branches that callers have for the previous release. */
import { daemonVersionLabel } from '../objects/node-labels.ts';
import type { Labels } from '../objects/service-spec.ts';
import { packageVersion } from '../runtime/version.ts';
import { compareVersions, isSupportedBy } from '../syntax/release.ts';

/** Whether `release` has all that this program has. A patch release adds nothing. */
export function isUpgraded(release: string | undefined): boolean {
  const [major, minor] = packageVersion().split('.');
  return compareVersions(release ?? '', `${major}.${minor}`) >= 0;
}

export function isAgentUpgraded(node: { Description: { Engine?: { Labels?: Labels } } }): boolean {
  return isUpgraded(node.Description.Engine?.Labels?.[daemonVersionLabel]);
}

/** Returns why the managers refuse a node whose daemon runs `release`; undefined if they accept it. */
export function refusalOfRelease(release: string | undefined): string | undefined {
  if (isSupportedBy(packageVersion(), release ?? '')) return undefined;
  return `runs ${release ? `Shoal ${release}` : 'an old release of Shoal'}, which is too old for managers with ${packageVersion()}: upgrade it (docs/upgrade.md)`;
}
