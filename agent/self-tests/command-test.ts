/** Finds a command for the kernel, such as `nft`, that never ends. All later changes of the node's networks would wait for it. */
import type { RepairRecorder } from '../../proto/objects/self-tests.ts';
import { sendSignal } from '../../proto/runtime/detached-process.ts';
import { isBusy, type ProcessStatus, processTree } from '../../proto/runtime/process-activity.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import type { OpenRequest } from '../network/kernel/coprocess.ts';
import { roundMs, type SelfTest } from './test-runner.ts';

/** Rounds are counted instead of time, so that a pause of this process doesn't count. */
const longestRounds = 3;

export function commandTest(
  openRequests: ReadonlySet<OpenRequest>,
  clock: Clock,
  repairs: RepairRecorder,
): SelfTest {
  const roundsWaited = new WeakMap<OpenRequest, number>();
  let hung: readonly ProcessStatus[] = [];

  /** Returns the request's processes if none of them works. */
  async function hungProcesses(request: OpenRequest): Promise<ProcessStatus[]> {
    const rounds = roundsWaited.get(request) ?? 0;
    roundsWaited.set(request, rounds + 1);
    if (rounds < longestRounds) return [];
    const tree = await processTree(request.pid);
    // A process that waits for a disk or a lock of the kernel can't be killed.
    const works = await Promise.all(tree.map(({ pid, state }) => state === 'D' || isBusy(pid, clock)));
    return works.includes(true) || !openRequests.has(request) ? [] : tree;
  }

  return {
    id: 'command',
    everyMs: roundMs,
    async run() {
      hung = (await Promise.all([...openRequests].map(hungProcesses))).flat();
      const program = hung.at(-1)?.name;
      return program === undefined ? undefined : { test: 'command', subject: '', detail: program };
    },
    repair() {
      if (!repairs.isAllowed) return;
      for (const { pid } of hung) sendSignal(pid, 'SIGKILL');
      repairs.record('command', hung.at(-1)?.name);
    },
  };
}
