/**
 * Finds the tasks that don't answer while no manager can say so. In: the desired state, and whether a manager is connected. Out: the ids of the silent
 * tasks. They are still tested after a manager has connected, because a new leader needs some time to notice lost nodes.
 */
import { once } from 'node:events';
import { connect } from 'node:net';
import { type Clock, type ClockAndLog, type Timer, within } from '../../proto/runtime/runtime.ts';
import type { DesiredDataPlane } from './desired-state.ts';
import { type TaskTarget, taskTargets } from './silent-tasks.ts';

/** An election takes less than this, so it usually causes no test. */
const pauseMs = 2_000;
/** Long enough for one retransmission. */
const answerTimeoutMs = 2_000;
/** Bounds the traffic in large clusters, where each ARP request is sent to all nodes. */
const testsPerRound = 128;
/** The port is almost always closed, so the task's kernel answers and its program sees nothing. */
export const discardPort = 9;

export class TaskWatch {
  readonly #options: ClockAndLog;
  readonly #desired: () => DesiredDataPlane;
  readonly #onChange: () => void;
  #silent = new Set<string>();
  /** The position of the next round among the targets. */
  #next = 0;
  #isConnected = false;
  #isStopped = false;
  #timer: Timer | undefined;

  constructor(options: ClockAndLog, desired: () => DesiredDataPlane, onChange: () => void) {
    this.#options = options;
    this.#desired = desired;
    this.#onChange = onChange;
  }

  get silent(): ReadonlySet<string> {
    return this.#silent;
  }

  setConnected(isConnected: boolean): void {
    this.#isConnected = isConnected;
    if (this.#isStopped || (isConnected && this.#silent.size === 0)) return;
    this.#timer ??= this.#options.clock.after(pauseMs, async () => {
      await this.#test();
      this.#timer = undefined;
      this.setConnected(this.#isConnected);
    });
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  async #test(): Promise<void> {
    const { clock, log } = this.#options;
    const before = this.#silent;
    const targets = taskTargets(this.#desired()).filter(
      ({ taskId }) => !this.#isConnected || before.has(taskId),
    );
    const first = this.#next < targets.length ? this.#next : 0;
    this.#next = first + testsPerRound;
    const isSilent = await Promise.all(
      targets.map((target, at) =>
        at >= first && at < this.#next ? staysSilent(target, clock) : before.has(target.taskId),
      ),
    );
    const silent = targets.filter((_, at) => isSilent[at]).map(({ taskId }) => taskId);
    if (this.#isStopped || (silent.length === before.size && silent.every((id) => before.has(id)))) return;
    this.#silent = new Set(silent);
    if (silent.length > 0)
      log.warn(
        { tasks: silent },
        'these tasks don’t answer, so this node prefers other tasks of their services',
      );
    else log.info({}, 'this node no longer skips any task');
    this.#onChange();
  }
}

export async function staysSilent({ address, source }: TaskTarget, clock: Clock): Promise<boolean> {
  const socket = connect({ host: address, port: discardPort, localAddress: source });
  const answered = once(socket, 'connect').then(
    () => true,
    ({ code }: NodeJS.ErrnoException) => code !== 'EHOSTUNREACH',
  );
  // The answer may have arrived while this process was busy.
  const hasAnswered = (await within(clock, answerTimeoutMs, answered)) ?? (await within(clock, 0, answered));
  socket.destroy();
  return !hasAnswered;
}
