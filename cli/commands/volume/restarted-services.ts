/** After a volume gets new data, waits for its services to start, so that the user's next command finds them running. */
import { type ListedVolumeUser, userName } from '../../../proto/api/volumes.ts';
import { isOlderVolumeWait } from '../../../proto/objects/older-sentences.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import type { Context } from '../../client/command-context.ts';
import type { SlotProgress } from '../../output/convergence.ts';
import { readServiceProgress } from '../../output/convergence-progress.ts';
import { oneLine, printNote } from '../../output/output.ts';
import { progressLine } from '../../output/progress-line.ts';
import { getVolume } from './volume-requests.ts';

const pollIntervalMs = 200;
const longestWaitMs = 120_000;

/** Reports each service that doesn't run, with the reason. Never fails, because the volume operation has already succeeded. */
export async function waitForServices(
  context: Context,
  volumes: readonly string[],
  flags: { readonly quiet?: boolean },
): Promise<void> {
  const { clock } = context;
  const client = context.client();
  const line = progressLine(context, flags);
  const deadlineMs = clock.monotonicMs() + longestWaitMs;
  const firstTasks = new Map<string, string>();

  /** Whether the slot can start without the user's help. After a task has failed, the client doesn't wait for its replacement. */
  function isStarting(user: ListedVolumeUser, { name, task, problem }: SlotProgress): boolean {
    if (!task) return false;
    const key = `${user.ServiceID} ${name}`;
    if (!firstTasks.has(key)) firstTasks.set(key, task.ID);
    const { State, Err, AwaitedVolume } = task.Status;
    if (isTerminal(State) || (problem && firstTasks.get(key) !== task.ID)) return false;
    // The scheduler may not have noticed yet that the operation has ended.
    return (
      State !== 'pending' ||
      !Err ||
      volumes.some((one) => one === AwaitedVolume || isOlderVolumeWait(Err, one))
    );
  }

  async function missingSlots(user: ListedVolumeUser) {
    const { slots, isJob, isStopped } = await readServiceProgress(client, user.ServiceID);
    return (isJob || isStopped ? [] : slots)
      .filter(({ isDone, task }) => task && !isDone && (user.Slot === undefined || task.Slot === user.Slot))
      .map((slot) => ({ service: user.Service, problem: slot.problem, isStarting: isStarting(user, slot) }));
  }

  try {
    for (; ; await delay(clock, pollIntervalMs)) {
      const inspected = await Promise.all(volumes.map((name) => getVolume(client, name)));
      const users = new Map(inspected.flatMap(({ Users }) => Users).map((user) => [userName(user), user]));
      // A task that a lost node was starting keeps that state, because it can't run elsewhere.
      const lost = inspected.find(({ State }) => State === 'node-down');
      const missing = (await Promise.all([...users.values()].map(missingSlots)))
        .flat()
        .map((slot) => (lost ? { ...slot, isStarting: false, problem: `node ${lost.Node} is down` } : slot));
      const starting = missing.find((slot) => slot.isStarting);
      if (starting && clock.monotonicMs() < deadlineMs) {
        line.show({ Text: `waiting for service ${starting.service} to start` });
        continue;
      }
      line.clear();
      for (const [service, slot] of new Map(missing.map((one) => [one.service, one]))) {
        const state = slot.isStarting ? 'is still starting' : 'is not running';
        const reason = slot.problem && !slot.isStarting ? `: ${oneLine(slot.problem)}` : '';
        printNote(`Service ${service} ${state}${reason}. See "shoal service why ${service}".`);
      }
      return;
    }
  } catch (error) {
    line.clear();
    printNote(`The services may still be starting. Their state can't be read: ${messageOf(error)}`);
  }
}
