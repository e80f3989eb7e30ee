/** Measures how soon every node applies a change of a task or a route, as seen by a client on the lab's switch. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { runningTasks, tasksOf } from '../../lab/cluster.ts';
import { waitClosely, waitFor } from '../../lab/lab.ts';
import type { Answer } from './answers-program.ts';
import { boundMs, type RoutedCluster } from './routed-cluster.ts';

const program = fileURLToPath(new URL('answers-program.js', import.meta.url));

/** The answers for one host name so far. */
interface Watch {
  readonly answers: readonly Answer[];
  /** Waits until each node has given a matching answer. Returns the time at which the last node first did so. */
  readonly untilAll: (what: string, matches: (answer: Answer) => boolean) => Promise<number>;
}

async function watching<T>(
  cluster: RoutedCluster,
  host: string,
  use: (watch: Watch) => Promise<T>,
): Promise<T> {
  const { lab, certificateFile } = cluster;
  const addresses = lab.hosts.map(({ address }) => address);
  const words = ['exec', 'sw', process.execPath, program, host, certificateFile, ...addresses];
  const child = spawn(lab.scriptPath, words, { env: lab.environment, stdio: ['pipe', 'pipe', 'inherit'] });
  const ended = once(child, 'exit');
  const answers: Answer[] = [];
  createInterface({ input: child.stdout }).on('line', (line) => answers.push(JSON.parse(line)));
  const untilAll: Watch['untilAll'] = (what, matches) =>
    waitFor(`every node to give ${what} for ${host}`, boundMs, () => {
      const firsts = addresses.map((address) =>
        answers.find((one) => one.address === address && matches(one)),
      );
      return firsts.every((one) => one !== undefined) && Math.max(...firsts.map(({ atMs }) => atMs));
    });
  try {
    await untilAll('any answer', () => true);
    return await use({ answers, untilAll });
  } finally {
    child.stdin.end();
    await ended;
  }
}

/**
 * Scales `web` from one task to two and back. `addedMs` is the time from the report that the new task runs until it has answered
 * through every node. `removedMs` is the time from the request to scale down until the removed task's last answer.
 */
export function changeTask(
  cluster: RoutedCluster,
  host: string,
): Promise<{ addedMs: number; removedMs: number }> {
  const { first } = cluster;
  return watching(cluster, host, async ({ answers, untilAll }) => {
    const [old] = await runningTasks(first, 'web');
    await cluster.scaleWeb(2);
    const added = await waitClosely('a second task', boundMs, async () =>
      (await runningTasks(first, 'web')).find(({ ID }) => ID !== old!.ID),
    );
    const servedMs = await untilAll('an answer of the new task', ({ task }) => task === added.ID);
    const sentMs = await cluster.scaleWeb(1);
    const kept = await waitFor('a task to stop', boundMs, async () => {
      const running = (await tasksOf(first, 'web')).filter(({ Status }) => Status.State === 'running');
      return running.length === 1 && running[0]!;
    });
    const stoppedMs = Date.now();
    await untilAll(
      'an answer of the remaining task',
      ({ task, atMs }) => task === kept.ID && atMs > stoppedMs,
    );
    const last = answers.findLast(({ task }) => task !== '' && task !== kept.ID)!;
    return {
      addedMs: servedMs - Date.parse(added.Status.Timestamp),
      removedMs: Math.max(0, last.atMs - sentMs),
    };
  });
}

/** Sets the routes of `web`. Returns the ms from the request until every node serves the last route, which must be new. */
export function changeRoute(cluster: RoutedCluster, hosts: readonly string[]): Promise<number> {
  return watching(cluster, hosts.at(-1)!, async ({ untilAll }) => {
    const sentMs = await cluster.routeToWeb(hosts);
    return (await untilAll('an answer of a task', ({ task }) => task !== '')) - sentMs;
  });
}
