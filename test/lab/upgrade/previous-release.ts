/** Builds the previous release and the benches' baseline from the repository's history. */
import { execFile } from 'node:child_process';
import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  realpathSync,
  renameSync,
  rmSync,
  symlinkSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { repositoryRoot } from '../lab.ts';

const run = promisify(execFile);

/** Full hashes, because 0.6.0 has no tag, and a shallow clone can fetch only a full hash. */
const commits = {
  '0.6.0': '0d197842aac6502db966f02dba0c4605920a02dd',
};
export const previousVersion = '0.6.0';

/**
 * Returns the path of an earlier release, which is built once and then cached in node_modules/.cache. Rejects with instructions
 * when the git history lacks the release.
 */
export async function buildRelease(version: keyof typeof commits, withTests = false): Promise<string> {
  const name = `shoal-${commits[version]}${withTests ? '-tests' : ''}`;
  const kept = join(repositoryRoot, 'node_modules', '.cache', name);
  if (existsSync(kept)) return kept;
  mkdirSync(dirname(kept), { recursive: true });
  const folder = mkdtempSync(`${kept}-`);
  try {
    await buildIn(folder, commits[version], withTests);
    // Another test may have built it meanwhile.
    if (!existsSync(kept)) renameSync(folder, kept);
    return kept;
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

async function buildIn(folder: string, commit: string, withTests: boolean): Promise<void> {
  await haveCommit(commit);
  const archive = join(folder, 'source.tar');
  await git('archive', '--output', archive, commit);
  await run('tar', ['-xf', archive, '-C', folder, ...(withTests ? [] : ['--anchored', '--exclude=test'])]);
  if (hasPackagesOf(folder)) {
    symlinkSync(realpathSync(join(repositoryRoot, 'node_modules')), join(folder, 'node_modules'));
  } else {
    // Install scripts are skipped, because they would compile the tests' optional modules and build the release a second time.
    await run('npm', ['ci', '--ignore-scripts', '--no-audit', '--no-fund', '--loglevel=error'], {
      cwd: folder,
    });
  }
  await run('npm', ['run', '-s', 'build'], { cwd: folder });
}

function git(...args: string[]): Promise<unknown> {
  return run('git', ['-C', repositoryRoot, ...args]);
}

/** A shallow clone may lack the commit. It is then fetched from the clone's origin. */
async function haveCommit(commit: string): Promise<void> {
  const isThere = () =>
    git('cat-file', '-e', `${commit}^{commit}`).then(
      () => true,
      () => false,
    );
  if (await isThere()) return;
  await git('fetch', '--quiet', '--depth=1', 'origin', commit).catch(() => {});
  if (await isThere()) return;
  const how = existsSync(join(repositoryRoot, '.git'))
    ? 'run "git fetch --unshallow" here'
    : 'run this test in a clone, not in an exported folder';
  throw new Error(
    `this clone lacks commit ${commit}, an earlier release, and its origin does not give it: ${how}`,
  );
}

/** Whether this checkout has the packages that the release in `folder` needs. */
function hasPackagesOf(folder: string): boolean {
  const [own, other] = [repositoryRoot, folder].map((root) => {
    const { packages } = JSON.parse(readFileSync(join(root, 'package-lock.json'), 'utf8')) as {
      packages: Record<string, { version?: string }>;
    };
    const { '': _project, ...rest } = packages;
    return rest;
  });
  return Object.entries(other!).every(([path, { version }]) => own![path]?.version === version);
}

/** Returns the path of the previous release's Debian package, which that release's own code builds. */
export async function buildPreviousPackage(): Promise<string> {
  const cwd = await buildRelease(previousVersion);
  const path = join(
    cwd,
    'dist/packages',
    `shoal_${previousVersion}_${process.arch === 'arm64' ? 'arm64' : 'amd64'}.deb`,
  );
  if (existsSync(path)) return path;
  await run(process.execPath, ['dist/deploy/package/package.js', 'deb'], {
    cwd,
    env: { ...process.env, COMPRESS: 'no' },
  });
  return path;
}
