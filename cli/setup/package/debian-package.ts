/** Makes Shoal's Debian package without Debian's tools. In: a release and an architecture. Out: a .deb file. */
import { mkdir, readFile } from 'node:fs/promises';
import { join } from 'node:path';
import { replaceFile } from '../../../proto/runtime/durable-file.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { packAr, packFiles, unpackAr, unpackFiles } from './archives.ts';
import { controlFiles, emptyFolders, installedFiles } from './debian-layout.ts';
import { type Architecture, nodeBuild } from './node-build.ts';
import { ownRelease, type Release } from './release.ts';

export { type Architecture, architectures } from './node-build.ts';

/** Writes shoal_VERSION_ARCH.deb of this client's own release into `folder`, and returns its path. */
export async function makeOwnPackage(architecture: Architecture, folder: string): Promise<string> {
  return makePackage(await ownRelease(), architecture, folder);
}

export async function makePackage(
  release: Release,
  architecture: Architecture,
  folder: string,
): Promise<string> {
  const installed = installedFiles(release, await nodeBuild(release, architecture));
  const members = {
    'debian-binary': Buffer.from('2.0\n'),
    'control.tar.gz': await packFiles(controlFiles(release, architecture, installed), release.mtime),
    'data.tar.gz': await packFiles(installed, release.mtime, emptyFolders),
  };
  const path = join(folder, `shoal_${release.version}_${architecture}.deb`);
  await mkdir(folder, { recursive: true });
  await replaceFile(path, packAr(members, release.mtime), { mode: 0o644 });
  return path;
}

/** Reads the control fields of a package of Shoal. */
export async function describePackage(path: string): Promise<{ version: string; architecture: string }> {
  try {
    const members = unpackAr(await readFile(path));
    if (![...(members?.keys() ?? [])].some((name) => name.startsWith('data.tar')))
      throw new Error('it is not a Debian package, or it is incomplete');
    const control = members?.get('control.tar.gz');
    const [name, version, architecture] = control ? await controlFields(control) : [];
    if (name !== 'shoal' || !version || !architecture)
      throw new Error('it is not a package of Shoal, or it was repacked without gzip');
    return { version, architecture };
  } catch (error) {
    throw new ShoalError('invalid-argument', `can't use the package ${path}: ${messageOf(error)}`, {
      cause: error,
    });
  }
}

async function controlFields(archive: Uint8Array): Promise<(string | undefined)[]> {
  const text = Buffer.from((await unpackFiles(archive)).files.get('control')?.data ?? []).toString();
  return ['Package', 'Version', 'Architecture'].map(
    (field) => new RegExp(`^${field}: *(\\S+)`, 'm').exec(text)?.[1],
  );
}
