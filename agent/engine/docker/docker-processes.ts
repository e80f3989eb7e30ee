/**
 * Lists the processes of all containers on this host. The engine's `top` starts two programs for each container, which takes seconds for a large
 * project. A container is missing from the result if shoald can't see its processes, and the client then asks the engine.
 */
import { type ProcessLists, processTitles } from '../../../proto/api/processes.ts';
import { runProgram } from '../../../proto/runtime/run-program.ts';
import { type Clock, withTimeout } from '../../../proto/runtime/runtime.ts';

/** `ps` waits for each process that hangs in the kernel with its memory locked, even if that process is in no container. */
const timeoutMs = 2_000;

export async function listProcesses(clock: Clock): Promise<ProcessLists> {
  // /proc may hide other users' processes, which would make the lists incomplete.
  if (process.getuid?.() !== 0) return {};
  const ps = (...flags: string[]) =>
    withTimeout({ clock }, timeoutMs, 'ps does not answer', async (signal) => {
      const environment = { LC_ALL: 'C.UTF-8' };
      const { status, stdout } = await runProgram(['ps', '-eww', ...flags], { clock, signal, environment });
      return status === 0 ? stdout : '';
    });
  const [listing, cgroups] = await Promise.all([ps('-f'), ps('-o', 'pid=,cgroup=')]);
  return processesByContainer(listing, cgroups);
}

/** Groups the rows of `ps -f` by the container IDs in the paths of their cgroups. With nested containers, a path has several IDs. */
export function processesByContainer(listing: string, cgroups: string): ProcessLists {
  const containersByPid = new Map(
    rowsOf(cgroups).map(([pid, paths = '']) => [pid, new Set(paths.match(/\b[0-9a-f]{64}\b/g))]),
  );
  const [titles = [], ...rows] = rowsOf(listing);
  if (titles.join() !== processTitles.join()) return {};
  const commandAt = processTitles.indexOf('CMD');
  const lists: ProcessLists = {};
  for (const words of rows) {
    const row = [...words.slice(0, commandAt), words.slice(commandAt).join(' ')];
    for (const id of containersByPid.get(row[processTitles.indexOf('PID')]) ?? []) {
      lists[id] ??= [];
      lists[id].push(row);
    }
  }
  return lists;
}

function rowsOf(text: string): string[][] {
  return text
    .split('\n')
    .filter(Boolean)
    .map((line) => line.trim().split(/ +/));
}
