/** Serves an apt repository and an npm registry on a lab's switch, from copies on this machine. */
import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { buildRoots, type DebianLab, type Suite } from '../debian/debian-lab.ts';
import { repositoryRoot } from '../lab.ts';

const server = '10.0.0.1:3142';
export const npmRegistry = `http://${server}/npm/`;

/** Adds the packages of `suite` to the server, and returns their line for sources.list. */
export async function aptSource(lab: DebianLab, suite: Suite): Promise<string> {
  const [packages, link] = [join(await buildRoots(suite), 'repository'), join(folderOf(lab), suite)];
  if (!existsSync(link)) symlinkSync(packages, link);
  return `deb [trusted=yes] http://${server}/${suite} ./`;
}

function folderOf(lab: DebianLab): string {
  return join(lab.dataDir, 'repositories');
}

/** The registry has one package: the Node that goes into Shoal's Debian package. */
export async function serveRepositories(lab: DebianLab): Promise<void> {
  const folder = folderOf(lab);
  const npm = join(folder, 'npm');
  mkdirSync(npm, { recursive: true });

  const name = `node-linux-${process.arch}`;
  const manifest = JSON.parse(readFileSync(join(repositoryRoot, 'deploy/node/package.json'), 'utf8'));
  const version: string = manifest.optionalDependencies[name];
  const pack = ['pack', '--silent', '--prefer-offline', `${name}@${version}`];
  const file = (await promisify(execFile)('npm', pack, { cwd: npm })).stdout.trim();
  const digest = createHash('sha512')
    .update(readFileSync(join(npm, file)))
    .digest('base64');
  const dist = { tarball: `${npmRegistry}${file}`, integrity: `sha512-${digest}` };
  const versions = { [version]: { name, version, dist } };
  writeFileSync(join(npm, name), JSON.stringify({ name, 'dist-tags': { latest: version }, versions }));

  // httpd returns when it listens, and ends with the switch.
  await lab.onSwitch('busybox', 'httpd', '-p', server, '-h', folder);
}
