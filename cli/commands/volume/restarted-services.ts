/** Waits for the services that an operation on volumes has stopped, and fails the command if it leaves one of them down. */
import { userName } from '../../../proto/api/volumes.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { ignoring, isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import type { ApiClient } from '../../client/api-client.ts';
import type { Context } from '../../client/command-context.ts';
import { readServiceProgress } from '../../output/convergence-progress.ts';
import { oneLine, printNote } from '../../output/output.ts';
import { progressLine } from '../../output/progress-line.ts';
import type { ListedTask } from '../../output/task-table.ts';
import { getVolume } from './volume-requests.ts';

const pollIntervalMs = 200;
const longestWaitMs = 120_000;
/** A program that refuses its data usually exits within this time. Without a health check, its task counts as running until then. */
const steadyMs = 2_000;

/** A slot of a service that mounts one of the volumes. */
interface Slot {
  readonly key: string;
  readonly service: string;
  readonly task: ListedTask;
  readonly isDone: boolean;
  readonly problem: string | undefined;
  /** A task that a lost node was starting keeps that state, because it can't run elsewhere. */
  readonly isLost: boolean;
}

export class RestartedServices {
  readonly #context: Context;
  readonly #before: ReadonlyMap<string, Slot>;
  /** The first task that each slot had after the operation. */
  readonly #firstTasks = new Map<string, string>();

  private constructor(context: Context, before: readonly Slot[]) {
    this.#context = context;
    this.#before = new Map(before.map((slot) => [slot.key, slot]));
  }

  /** Call this before the operation. It notes the state of the services of a volume, and of the volumes that are mounted with it. */
  static async of(context: Context, name: string): Promise<RestartedServices> {
    const client = context.client();
    const read = async () => readSlots(client, [name, ...(await getVolume(client, name)).PlacedWith]);
    // The operation may create the volume, and explains any other fault better.
    return new RestartedServices(context, await read().catch(() => []));
  }

  get didAnyRun(): boolean {
    return [...this.#before.values()].some(({ isDone }) => isDone);
  }

  /** Call this after the operation. A service that didn't run before, and hasn't been started since, only gets a note. */
  async requireRunning(volumes: readonly string[], flags: { readonly quiet?: boolean }): Promise<void> {
    const missing = await this.#waitForStarts(volumes, flags);
    const isLeftDown = ({ key, task }: Slot) => {
      const before = this.#before.get(key);
      return before?.isDone || (task.ID !== before?.task.ID && task.Status.State !== 'pending');
    };
    const sentences = (slots: readonly Slot[]) =>
      [...new Map(slots.map((slot) => [slot.service, slot])).values()].map((slot) => {
        const reason = slot.problem ? `: ${oneLine(slot.problem)}` : '';
        const state = this.#isStarting(slot, volumes) ? 'is still starting' : `is not running${reason}`;
        return `Service ${slot.service} ${state}. See "shoal service why ${slot.service}".`;
      });
    for (const note of sentences(missing.filter((slot) => !isLeftDown(slot)))) printNote(note);
    const faults = sentences(missing.filter(isLeftDown));
    if (faults.length === 0) return;
    const lines = ['the operation on the data has succeeded, but it has left a service down.', ...faults];
    throw new ShoalError('failed-precondition', lines.join('\n'));
  }

  /** Returns the slots that don't run. */
  async #waitForStarts(volumes: readonly string[], flags: { readonly quiet?: boolean }): Promise<Slot[]> {
    const { clock } = this.#context;
    const line = progressLine(this.#context, flags);
    const deadlineMs = clock.monotonicMs() + longestWaitMs;
    let steady = { tasks: '', sinceMs: clock.monotonicMs() };
    try {
      for (; ; await delay(clock, pollIntervalMs)) {
        const isLate = clock.monotonicMs() >= deadlineMs;
        const slots = await readSlots(this.#context.client(), volumes).catch((cause: unknown) => {
          if (!isLate && (!isShoalError(cause) || cause.retriable)) return undefined;
          const message = `the operation on the data has succeeded, but the state of its services can't be read: ${messageOf(cause)}`;
          throw new ShoalError('failed-precondition', message, { cause });
        });
        if (!slots) continue;
        for (const { key, task } of slots) if (!this.#firstTasks.has(key)) this.#firstTasks.set(key, task.ID);
        const missing = slots.filter(({ isDone }) => !isDone);
        const starting = missing.find((slot) => this.#isStarting(slot, volumes));
        const tasks = slots.flatMap(({ isDone, task }) => (isDone ? task.ID : [])).join();
        if (tasks !== steady.tasks) steady = { tasks, sinceMs: clock.monotonicMs() };
        const isSteady = tasks === '' || clock.monotonicMs() - steady.sinceMs >= steadyMs;
        if (isLate || (!starting && isSteady)) return missing;
        if (starting) line.show({ Text: `waiting for service ${starting.service} to start` });
      }
    } finally {
      line.clear();
    }
  }

  /** Whether the slot can start without the user's help. After a task has failed, the client doesn't wait for its replacement. */
  #isStarting({ key, task, problem, isLost }: Slot, volumes: readonly string[]): boolean {
    const { State, Err, AwaitedVolume } = task.Status;
    if (isLost || isTerminal(State) || (problem && this.#firstTasks.get(key) !== task.ID)) return false;
    // The scheduler may not have noticed yet that the operation has ended.
    const isAwaited = (volume: string) => volume === AwaitedVolume;
    return State !== 'pending' || !Err || volumes.some(isAwaited);
  }
}

async function readSlots(client: ApiClient, names: readonly string[]): Promise<Slot[]> {
  const volumes = await Promise.all(names.map((name) => getVolume(client, name)));
  const users = new Map(volumes.flatMap(({ Users }) => Users).map((user) => [userName(user), user]));
  const lost = volumes.find(({ State }) => State === 'node-down');
  const ofUsers = [...users.values()].map(async ({ ServiceID, Service, Slot }) => {
    // The service may have been removed a moment ago.
    const progress = await readServiceProgress(client, ServiceID).catch(ignoring('not-found'));
    if (!progress || progress.isJob || progress.isStopped) return [];
    return progress.slots.flatMap(({ name, task, isDone, problem }): Slot[] => {
      if (!task || (Slot !== undefined && task.Slot !== Slot)) return [];
      const slot = { key: `${ServiceID} ${name}`, service: Service, task, isLost: lost !== undefined };
      return [
        lost
          ? { ...slot, isDone: false, problem: `node ${lost.Node} is down` }
          : { ...slot, isDone, problem },
      ];
    });
  });
  return (await Promise.all(ofUsers)).flat();
}
