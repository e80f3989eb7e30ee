/** Runs the restic commands that lock a repository, and removes locks whose processes are known to have exited. */
import { readFile } from 'node:fs/promises';
import { hostname } from 'node:os';
import type { ProgramResult } from '../runtime/run-program.ts';
import type { CallOptions, ResticProgram } from './restic-program.ts';

export async function runLocking(
  program: ResticProgram,
  args: readonly string[],
  options?: CallOptions,
): Promise<ProgramResult> {
  const result = await program.run(args, options);
  if (result.status === 0 || !/already locked/.test(result.stderr)) return result;
  // Without --remove-all, restic keeps another host's lock until it has not been renewed for 30 minutes.
  await program.run(['unlock', ...((await hasOnlyDeadLocks(program)) ? ['--remove-all'] : [])]);
  return program.run(args, options);
}

async function hasOnlyDeadLocks(program: ResticProgram): Promise<boolean> {
  const list = async () => (await program.run(['list', 'locks', '--no-lock', '--quiet'])).stdout;
  const listed = await list();
  const ids = listed.match(/^[\da-f]{64}$/gm) ?? [];
  for (const id of ids) {
    const { status, stdout } = await program.run(['cat', 'lock', id, '--no-lock', '--quiet']);
    if (status !== 0) return false;
    const lock = JSON.parse(stdout) as { hostname: string; pid: number };
    const isDead =
      lock.hostname === hostname()
        ? !(await isRunningRestic(lock.pid))
        : program.options.lostHosts?.includes(lock.hostname);
    if (!isDead) return false;
  }
  // List the locks again, because another restic process may have started while they were being read.
  return ids.length > 0 && (await list()) === listed;
}

/** restic only tests that the lock's pid exists. That test also passes for a zombie, or for another program that got the pid after a reboot. */
async function isRunningRestic(pid: number): Promise<boolean> {
  const stat = await readFile(`/proc/${pid}/stat`, 'utf8').catch(() => '');
  return /^\d+ \(.*restic.*\) [^Z]/.test(stat);
}
