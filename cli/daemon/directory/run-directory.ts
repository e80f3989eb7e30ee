/** The run directory holds the files that a daemon must never write to disk. Its path is derived from the data directory's path. */
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

/** Returns a separate directory below /run for each data directory, so that several daemons can share a host. */
export function runDirectoryOf(dataDir: string): string {
  const name = createHash('sha256').update(dataDir).digest('hex').slice(0, 12);
  return process.getuid?.() === 0
    ? `/run/shoal/nodes/${name}`
    : join(tmpdir(), `shoal-${process.getuid?.()}`, name);
}

/** Removes the run directory of a killed daemon, and unmounts its file systems. The daemon must have exited. */
export function clearRunDirectory(dataDir: string): void {
  const directory = runDirectoryOf(dataDir);
  const mounts = readFileSync('/proc/self/mounts', 'utf8')
    .split('\n')
    .map((line) => line.split(' ')[1] ?? '')
    .filter((path) => path.startsWith(`${directory}/`));
  for (const path of mounts.reverse()) execFileSync('umount', ['-l', path], { stdio: 'ignore' });
  rmSync(directory, { recursive: true, force: true });
}
