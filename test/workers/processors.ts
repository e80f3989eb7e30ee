/** Measures and shares the use of the machine's processors. */
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { cpus } from 'node:os';

/** Returns a function that reports how many cores were idle, on average, since its previous call. Time at a low priority counts as idle. */
export function idleCoreMeter(): () => number {
  const read = () => ({
    atMs: performance.now(),
    idleMs: cpus().reduce((sum, { times }) => sum + times.idle + times.nice, 0),
  });
  let before = read();
  return () => {
    const now = read();
    const idle = (now.idleMs - before.idleMs) / (now.atMs - before.atMs);
    before = now;
    return idle;
  };
}

/** The start of a command line whose program runs only while a core has nothing else to do. */
export const atLowestPriority: readonly string[] =
  process.platform === 'linux' ? ['nice', '-n', '19', 'chrt', '--idle', '0'] : ['nice', '-n', '19'];

/** Linux may share the processors equally among sessions first. A priority then counts only within its session. */
export function lowerSessionPriority(pid: number): void {
  try {
    writeFileSync(`/proc/${pid}/autogroup`, '19');
  } catch {
    // This system has no such groups.
  }
}

/** The CPU time of a process and of its children that have exited; 0 on systems other than Linux. */
export function cpuMsOf(pid: number): number {
  if (!existsSync(`/proc/${pid}/stat`)) return 0;
  const fields = readFileSync(`/proc/${pid}/stat`, 'utf8').split(') ')[1]!.split(' ');
  return fields.slice(11, 15).reduce((sum, ticks) => sum + 10 * Number(ticks), 0);
}
