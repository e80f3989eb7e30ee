/** The previous release, built from the repository's history. */
import { execFile } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync, realpathSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { repositoryRoot } from '../lab.ts';

const run = promisify(execFile);

const previousRelease = '841655db5a76a8b887f66da5b3c543795867c004';
export const previousVersion = '0.2.0';

/**
 * Builds the previous release in the new directory `folder`, and returns its path. Rejects with what to do when the
 * history lacks it.
 */
export async function buildPreviousRelease(folder: string): Promise<string> {
  await haveCommit(previousRelease);
  mkdirSync(folder, { recursive: true });
  const archive = join(folder, 'source.tar');
  await git('archive', '--output', archive, previousRelease);
  await run('tar', ['-xf', archive, '-C', folder]);
  if (hasPackagesOf(folder)) {
    symlinkSync(realpathSync(join(repositoryRoot, 'node_modules')), join(folder, 'node_modules'));
  } else {
    await run('npm', ['ci', '--no-audit', '--no-fund', '--loglevel=error'], { cwd: folder });
  }
  await run('npm', ['run', '-s', 'build'], { cwd: folder });
  return folder;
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
    `this clone lacks commit ${commit}, the previous release, and its origin does not give it: ${how}`,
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
