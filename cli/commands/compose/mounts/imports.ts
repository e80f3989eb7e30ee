/** Asks whether mounted directories may be copied into volumes, and copies files and directories. */
import { cp, mkdir, mkdtempDisposable, realpath } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { ignoring } from '../../../../proto/runtime/errors.ts';
import type { SentRequest } from '../../../../proto/volumes/sent-files.ts';
import type { Context } from '../../../client/command-context.ts';
import { agrees } from '../../../client/confirmation.ts';
import type { ResolvedMounts } from '../../../compose/project-mounts/project-mounts.ts';
import type { PathCopy, PlannedImport } from '../../../compose/project-mounts/survey.ts';
import { printNote } from '../../../output/output.ts';
import { type ImportOptions, importVolume } from '../../volume/volume-archive.ts';
import { volumePath } from '../../volume/volume-requests.ts';
import { LocalVersion } from './local-paths.ts';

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
      'If services only read a small directory, answer no and add :ro to its mounts. They can then run on any node.',
    );
    return agrees('Copy the files?');
  };
}

export async function runImports(context: Context, imports: readonly PlannedImport[]): Promise<void> {
  for (const planned of imports) await sendPath(context, planned, { node: planned.host.id });
}

/** Replaces the volume's data with the client's file or directory, and records that version. */
export async function sendPath(
  context: Context,
  { source, volume, fileName, owner, missing }: PathCopy,
  options: ImportOptions,
): Promise<void> {
  for (const path of missing) await mkdir(path, { recursive: true });
  // The files are read first, so that an edit during the copy still counts as an edit next time.
  const Version = await (await LocalVersion.of(source.path)).read();
  await using folder = fileName ? await mkdtempDisposable(join(tmpdir(), 'shoal-')) : undefined;
  if (folder) await cp(await realpath(source.path), join(folder.path, fileName!));
  printNote(await importVolume(context, volume, folder?.path ?? source.path, { owner, ...options }));
  await recordSent(context, volume, { Version });
}

/** A manager of the previous release lacks the path. The next deploy after the upgrade records the version. */
export async function recordSent(context: Context, volume: string, body: SentRequest): Promise<void> {
  await context
    .client()
    .post(`${volumePath(volume)}/sent`, body)
    .catch(ignoring('not-found'));
}
