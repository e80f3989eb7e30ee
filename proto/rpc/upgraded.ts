/** Says whether a daemon still runs the previous release. When the next release begins, delete the callers' branches for that case. */
import { daemonVersionLabel } from '../objects/node-labels.ts';
import type { Labels } from '../objects/service-spec.ts';
import { packageVersion } from '../runtime/version.ts';
import { compareVersions } from '../syntax/release.ts';

/** Whether `release` has all that this program has. A patch release adds nothing. */
export function isUpgraded(release: string | undefined): boolean {
  const [major, minor] = packageVersion().split('.');
  return compareVersions(release ?? '', `${major}.${minor}`) >= 0;
}

export function isAgentUpgraded(node: { Description: { Engine?: { Labels?: Labels } } }): boolean {
  return isUpgraded(node.Description.Engine?.Labels?.[daemonVersionLabel]);
}
