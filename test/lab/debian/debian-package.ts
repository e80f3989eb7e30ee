/** Builds the Debian package outside of dist/packages, which another test may be using at the same time. */
import { join } from 'node:path';
import { writeContents } from '../../../deploy/package/contents.ts';
import { buildDebian } from '../../../deploy/package/debian.ts';
import { repositoryRoot as root } from '../lab.ts';

/** Writes the package for this machine's architecture into `folder`, and returns its path. */
export async function buildDebianPackage(folder: string): Promise<string> {
  const contents = join(folder, 'contents');
  const manifest = await writeContents(root, contents);
  return buildDebian({
    root,
    contents,
    folder,
    manifest,
    architecture: process.arch === 'arm64' ? 'arm64' : 'amd64',
    isCompressed: false,
  });
}
