/**
 * Measures `shoal dashboard` in Chromium with 10,000 tasks on 1,000 nodes, while 100 tasks change each second. Each measurement
 * ends with the frame that shows the result.
 */

import type { Page } from 'playwright-core';
import { delay } from '../../../proto/runtime/runtime.ts';
import { browserMissing, launchBrowser, newPage, show, startDashboard } from '../../cli/dashboard/browser.ts';
import { largeCluster, setTaskStatus } from '../../cli/dashboard/large-cluster.ts';
import type { TestHost } from '../../manager/api/host.ts';
import { type Bench, type BenchOptions, sized } from '../bench-options.ts';
import type { Metric } from '../report.ts';

const nodeCount = sized(1_000, 30);
const changesPerRun = 10;

export const dashboard: Bench = {
  name: 'dashboard',
  description: 'the dashboard in a browser, with 10000 tasks on 1000 nodes',
  missing: browserMissing,
  run: measure,
};

async function measure({ runs = 5, progress }: BenchOptions): Promise<Metric[]> {
  const api = await largeCluster(nodeCount);
  const { host } = api;
  const tasks = host.store.list('task');
  const idleShare = await shareOfProblemList(host);
  const server = await startDashboard(`unix://${api.socketPath}`);
  const browser = await launchBrowser();
  let turn = 0;
  const load = setInterval(() => {
    setTaskStatus(host, tasks[nodeCount + ((turn++ * 53) % (9 * nodeCount))]!, {
      Timestamp: new Date().toISOString(),
    });
  }, 10);
  const times = { 'first-view': [] as number[], change: [] as number[], 'task-list': [] as number[] };
  try {
    for (let run = 0; run < runs; run++) {
      // Each page gets a new browser profile, so that nothing is cached.
      const page = await newPage(browser);
      // Waits because Chromium stays busy for about a second after opening a window.
      await page.waitForTimeout(2_000);
      const link = await server.newLink();
      times['first-view'].push(
        await timeUntil(page, `.squares a[title^="worker-${nodeCount - 1}:"]`, () =>
          page.goto(link, { waitUntil: 'commit' }),
        ),
      );
      for (const task of tasks.slice(run * changesPerRun, (run + 1) * changesPerRun)) {
        const square = `.squares a[href$="${task.NodeID}"][title$=" 9 tasks"]`;
        times.change.push(
          await timeUntil(page, square, () => setTaskStatus(host, task, { State: 'failed', Err: 'exit 1' })),
        );
      }
      times['task-list'].push(await timeUntil(page, 'table[aria-label=tasks]', () => show(page, 'tasks')));
      progress(
        `first view ${times['first-view'].at(-1)} ms, changes ${times.change.slice(-changesPerRun).join(' ')} ms`,
      );
      await page.close();
    }
  } finally {
    clearInterval(load);
    await browser.close();
    server.stop();
    await api.close();
  }
  const pages = Object.entries(times).map(
    ([name, ours]): Metric => ({
      name,
      unit: 'ms',
      ours,
      peer: [],
      limit: { kind: 'worst', atMost: name === 'change' ? 300 : 1_000 },
    }),
  );
  const limit = { kind: 'worst', atMost: sized(0.5, 100) } as const;
  return [...pages, { name: 'idle-problem-list', unit: '% of a core', ours: [idleShare], peer: [], limit }];
}

/** Returns the process's CPU usage while it keeps the problem list current and reads the list as a webhook would. */
async function shareOfProblemList({ problems, clock, log }: TestHost): Promise<number> {
  const durationMs = sized(60_000, 100);
  problems.list();
  // Lets V8 collect the garbage from building the cluster first.
  await delay(clock, durationMs / 4);
  problems.keepCurrent(log);
  const reader = setInterval(() => problems.list(), 2_000);
  const before = process.cpuUsage();
  await delay(clock, durationMs);
  const { user, system } = process.cpuUsage(before);
  clearInterval(reader);
  problems.stop();
  return (100 * (user + system)) / (1_000 * durationMs);
}

/** Returns the time from the start of `action` until an element that matches `selector` has been drawn. */
async function timeUntil(page: Page, selector: string, action: () => unknown): Promise<number> {
  const startMs = Date.now();
  await action();
  const drawnMs = await page.evaluate<number>(`new Promise((resolve, reject) => {
    const look = () => document.querySelector('${selector}') ? setTimeout(() => resolve(Date.now())) : requestAnimationFrame(look);
    requestAnimationFrame(look);
    setTimeout(() => reject(new Error('${selector} did not appear')), 30000);
  })`);
  return drawnMs - startMs;
}
