/**
 * `npm run package [-- npm] [deb] [image]` builds packages into dist/packages. The default is npm and deb. The image is built by
 * the engine that `docker` uses. BASE names the base image, and ARCHITECTURES lists the Debian architectures (amd64,arm64).
 * `release` writes only the archive that an installation from a git URL needs to make Debian packages.
 */
import { execFileSync } from 'node:child_process';
import { copyFileSync, mkdirSync, renameSync } from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { fileURLToPath } from 'node:url';
import { type Architecture, architectures, makePackage } from '../../cli/setup/package/debian-package.ts';
import { type Release, readRelease, releaseArchive } from '../../cli/setup/package/release.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { writeContents } from './contents.ts';

const root = join(dirname(fileURLToPath(import.meta.url)), '..', '..', '..');
const folder = join(root, 'dist', 'packages');
const contents = join(folder, 'contents');
const kinds = ['npm', 'deb', 'image', 'release'] as const;

function say(path: string): void {
  console.log(relative(process.cwd(), path));
}

function buildNpm(): void {
  const file = execFileSync('npm', ['pack', '--silent', '--pack-destination', folder], {
    cwd: contents,
    encoding: 'utf8',
  });
  say(join(folder, file.trim()));
}

function ownArchitecture(): Architecture {
  return process.arch === 'arm64' ? 'arm64' : 'amd64';
}

function wantedArchitectures(): Architecture[] {
  const wanted = (process.env.ARCHITECTURES ?? ownArchitecture()).split(',');
  return wanted.map((name) => {
    const found = architectures.find((one) => one === name);
    if (found) return found;
    throw new Error(`ARCHITECTURES: ${name} is not one of ${architectures.join(', ')}`);
  });
}

async function buildImage(release: Release): Promise<void> {
  const context = join(folder, 'image');
  mkdirSync(context, { recursive: true });
  copyFileSync(join(root, 'deploy/package/Dockerfile'), join(context, 'Dockerfile'));
  renameSync(await makePackage(release, ownArchitecture(), context), join(context, 'shoal.deb'));
  const base = process.env.BASE ? ['--build-arg', `BASE=${process.env.BASE}`] : [];
  const tag = `shoal:${release.version}`;
  execFileSync('docker', ['build', '--quiet', ...base, '--tag', tag, context], { stdio: 'inherit' });
  console.log(tag);
}

async function main(names: readonly string[]): Promise<void> {
  const unknown = names.find((name) => !kinds.some((kind) => kind === name));
  if (unknown) throw new Error(`${unknown} is no package: the packages are ${kinds.join(', ')}`);
  const wanted = names.length > 0 ? names : ['npm', 'deb'];
  await writeContents(root, contents);
  const release = await readRelease(contents);
  if (wanted.includes('release')) copyFileSync(join(contents, releaseArchive), join(root, releaseArchive));
  if (wanted.includes('npm')) buildNpm();
  if (wanted.includes('deb')) {
    for (const architecture of wantedArchitectures()) {
      say(await makePackage(release, architecture, folder));
    }
  }
  if (wanted.includes('image')) await buildImage(release);
}

try {
  await main(process.argv.slice(2));
} catch (error) {
  console.error(`package: ${messageOf(error)}`);
  process.exit(1);
}
