/** shoal volume import and export. */
import { statSync } from 'node:fs';
import { Readable } from 'node:stream';
import type { Command } from 'commander';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { operationHeader, type StartedOperation } from '../../../proto/volumes/operations.ts';
import type { Context, WaitFlags } from '../../client/command-context.ts';
import { ownerAdvice } from '../../compose/project-mounts/mac-owners.ts';
import { print, printNote } from '../../output/output.ts';
import { type ProgressLine, progressLine } from '../../output/progress-line.ts';
import { estimatedSize, readArchive, writeArchive } from './local-archive.ts';
import { followOperation } from './operation-progress.ts';
import { RestartedServices } from './restarted-services.ts';
import { volumePath } from './volume-requests.ts';

export interface ImportOptions extends WaitFlags {
  readonly node?: string;
  readonly force?: boolean;
  readonly owner?: string | undefined;
  /** Makes the import fail if a container has changed the last version that was sent. It lists the mount points in the volume. */
  readonly ifUnwritten?: readonly string[] | undefined;
}

interface ExportFlags {
  readonly stop?: boolean;
  readonly live?: boolean;
  readonly quiet?: boolean;
}

export function addImport(volume: Command, context: Context): void {
  volume
    .command('import')
    .description('fill a volume from a local directory or tar file')
    .argument('<volume>')
    .argument('<path>', 'a directory, a tar file (also with gzip), or - for standard input')
    .option(
      '--node <node>',
      'node for the data (default: the volume’s node, or this manager for a new volume)',
    )
    .option('-d, --detach', 'exit when the data is in place instead of waiting for its services to start')
    .option('-f, --force', 'replace existing data, which is kept as an old copy for a week')
    .option(
      '--owner <uid[:gid]>',
      'give all files of a directory this owner (default: the owners on this machine)',
    )
    .option('-q, --quiet', 'suppress progress output')
    .action(async (name: string, path: string, flags: ImportOptions) => {
      const services = await RestartedServices.of(context, name);
      print(await importVolume(context, name, path, flags));
      if (!flags.detach) await services.requireRunning([name], flags);
    });
}

/** Resolves with the message for the user once the data is in place. */
export async function importVolume(
  context: Context,
  name: string,
  path: string,
  flags: ImportOptions,
): Promise<string> {
  const line = progressLine(context, flags);
  const body = Readable.from(counted(await readArchive(path, flags.owner), `sending ${name}`, line), {
    objectMode: false,
  });
  const query = {
    node: flags.node,
    force: String(flags.force === true),
    size: String(estimatedSize(path)),
    'if-unwritten': flags.ifUnwritten && JSON.stringify(flags.ifUnwritten),
  };
  const { ID, Node } = await context
    .client()
    .post<StartedOperation>(`${volumePath(name)}/import`, body, query)
    .finally(() => line.clear());
  await followOperation(context, name, ID, line);
  if (process.platform === 'darwin' && !flags.owner && path !== '-' && statSync(path).isDirectory())
    printNote(`The files keep this Mac’s owners. ${ownerAdvice(name, path)}.`);
  return `Volume ${name} has the imported data on node ${Node}.`;
}

export function addExport(volume: Command, context: Context): void {
  volume
    .command('export')
    .description('copy a volume to a local directory or tar file')
    .argument('<volume>')
    .argument(
      '<path>',
      'a new directory, a file that ends with .tar, .tar.gz or .tgz, or - for standard output',
    )
    .option('--stop', 'stop the volume’s tasks during the export')
    .option('--live', 'copy while tasks write; a database may be inconsistent')
    .option('-q, --quiet', 'suppress progress output')
    .action(async (name: string, path: string, flags: ExportFlags) => {
      const line = progressLine(context, flags);
      const services = flags.stop ? await RestartedServices.of(context, name) : undefined;
      await writeArchive(path, async () =>
        counted(await download(context, name, flags), `receiving ${name}`, line),
      ).finally(() => line.clear());
      if (path !== '-') print(`Volume ${name} is exported to ${path}.`);
      if (services?.didAnyRun) await services.requireRunning([name], flags);
    });
}

async function download(context: Context, name: string, flags: ExportFlags): Promise<AsyncIterable<Buffer>> {
  const query = { stop: String(flags.stop === true), live: String(flags.live === true) };
  const response = await context.client().open('POST', `${volumePath(name)}/export`, query);
  return (async function* () {
    try {
      yield* response;
    } catch (cause) {
      // The consumer's own errors are also thrown at this `yield`, and are rethrown unchanged.
      if (cause !== response.errored) throw cause;
      const id = String(response.headers[operationHeader]);
      await followOperation(context, name, id, progressLine(context, { quiet: true }));
      throw new ShoalError('unavailable', `the export of volume ${name} was interrupted`, { cause });
    }
  })();
}

async function* counted(
  pieces: AsyncIterable<Buffer>,
  Text: string,
  line: ProgressLine,
): AsyncIterable<Buffer> {
  let Bytes = 0;
  for await (const piece of pieces) {
    Bytes += piece.length;
    line.show({ Text, Bytes });
    yield piece;
  }
}
