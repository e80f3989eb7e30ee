/**
 * Finds the files of this client's own release. Every installation has them as one archive, so the Debian package doesn't depend
 * on how the client was installed, or on which files npm and dpkg left out.
 */
import { existsSync } from 'node:fs';
import { mkdtemp, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath, pathToFileURL } from 'node:url';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { type Files, unpackFiles } from './archives.ts';

/** The folder in which this client is installed, or the clone. */
export const ownRoot = fileURLToPath(new URL('../../../../', import.meta.url));
/** The archive's path in an installation. deploy/package/contents.ts writes it. */
export const releaseArchive = 'dist/release.tar.gz';

export interface Release {
  readonly version: string;
  readonly archive: Uint8Array;
  readonly files: Files;
  /** The time that all files of the package get. */
  readonly mtime: Date;
  readonly text: (path: string) => string;
}

export async function readRelease(installation: string): Promise<Release> {
  const archive = await readFile(join(installation, releaseArchive));
  const { files, mtime } = await unpackFiles(archive);
  const text = (path: string) => Buffer.from(files.get(path)!.data).toString();
  const { version } = JSON.parse(text('package.json')) as { version: string };
  return { version, archive, files, mtime, text };
}

export async function ownRelease(): Promise<Release> {
  const bundler = join(ownRoot, 'dist/deploy/package/contents.js');
  try {
    return await (existsSync(bundler) ? bundleClone(bundler) : readRelease(ownRoot));
  } catch (error) {
    throw new ShoalError(
      'failed-precondition',
      `can't make a Debian package from the installation in ${ownRoot}: ${messageOf(error)}. Install Shoal again, or pass a package with --package FILE`,
      { cause: error },
    );
  }
}

/** A clone changes with every build, so it is bundled on demand. Only a clone has the bundler, which needs the development tools. */
async function bundleClone(bundler: string): Promise<Release> {
  const { writeContents } = (await import(pathToFileURL(bundler).href)) as {
    writeContents: (root: string, target: string) => Promise<void>;
  };
  const folder = await mkdtemp(join(tmpdir(), 'shoal-release-'));
  try {
    await writeContents(ownRoot, folder);
    return await readRelease(folder);
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}
