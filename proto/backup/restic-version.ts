/** Says which releases of restic work. Pure. */
import { compareVersions } from '../syntax/release.ts';

/** Older releases can't open the repositories that newer ones create, and can't free space on a full target. */
const oldestRestic = '0.14';

/** `output` is that of `restic version`. */
export function resticVersionOf(output: string): string | undefined {
  return /^restic (\d+\.\d+\.\d+)/.exec(output)?.[1];
}

/** Accepts an unknown version. */
export function resticFault(version: string | undefined): string | undefined {
  if (version === undefined || compareVersions(version, oldestRestic) >= 0) return undefined;
  return `restic ${version} is too old for backups and restores: install ${oldestRestic} or newer from https://restic.net as /usr/local/bin/restic`;
}
