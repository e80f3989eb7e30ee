/** Measures the use of the machine's processors. */
import { existsSync, readFileSync } from 'node:fs';
import { cpus } from 'node:os';

/** Returns a function that reports how many cores were idle, on average, since its previous call. */
export function idleCoreMeter(): () => number {
  const read = () => ({
    atMs: performance.now(),
    idleMs: cpus().reduce((sum, { times }) => sum + times.idle, 0),
  });
  let before = read();
  return () => {
    const now = read();
    const idle = (now.idleMs - before.idleMs) / (now.atMs - before.atMs);
    before = now;
    return idle;
  };
}

/** The CPU time of this process and of its children that have exited; 0 on systems other than Linux. */
export function ownCpuMs(): number {
  if (!existsSync('/proc/self/stat')) return 0;
  const fields = readFileSync('/proc/self/stat', 'utf8').split(') ')[1]!.split(' ');
  return fields.slice(11, 15).reduce((sum, ticks) => sum + 10 * Number(ticks), 0);
}
