/** Asks whether mounted directories may be copied into volumes, and copies them. */
import { mkdir } from 'node:fs/promises';
import type { Context } from '../../../client/command-context.ts';
import { agrees } from '../../../client/confirmation.ts';
import type { ResolvedMounts } from '../../../compose/project-mounts/project-mounts.ts';
import type { PlannedImport } from '../../../compose/project-mounts/survey.ts';
import { printNote } from '../../../output/output.ts';
import { importVolume } from '../../volume/volume-archive.ts';

export interface ImportFlags {
  readonly importMounts?: boolean;
  readonly dryRun?: boolean;
  readonly planVersion?: string;
}

/** Gets the result that the imports would have. */
export type ImportConsent = (result: ResolvedMounts) => Promise<boolean>;

export function importConsent(context: Context, flags: ImportFlags): ImportConsent {
  return async ({ imports, refusals }) => {
    if (flags.importMounts) return true;
    const mayAsk = process.stdin.isTTY && process.stderr.isTTY && !flags.dryRun && !flags.planVersion;
    if (!mayAsk || refusals.length > 0) return false;
    await context.client().announce();
    for (const { source, volume, host } of imports)
      printNote(
        `${source.relative} has files only on this machine, and can be copied into volume ${volume} on node ${host.name}.`,
      );
    printNote(
      'If services only read a small directory, answer no and add :ro to its mounts. Each deploy then sends your edits.',
    );
    return agrees('Copy the files?');
  };
}

export async function runImports(context: Context, imports: readonly PlannedImport[]): Promise<void> {
  for (const { source, volume, host, owner, missing } of imports) {
    for (const path of missing) await mkdir(path, { recursive: true });
    printNote(await importVolume(context, volume, source.path, { node: host.id, owner }));
  }
}
