/**
 * Watches a task until it listens on the ports of its routes. In: the task and its container. Out: the listening ports, in the task's status.
 * That status outlives the daemon, so a restarted daemon reads only for the tasks that still lack a port.
 */
import { maxListeningPorts } from '../../proto/objects/task.ts';
import { routesOf } from '../../proto/routes/route.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';
import type { Engine, Listening } from '../engine/engine.ts';
import type { WireTask } from '../message-conversion.ts';
import type { ContainerView } from './next-action.ts';
import type { TaskStatus } from './task-status.ts';

const firstPauseMs = 100;
const longestPauseMs = 1_000;
const readingsPerPause = 10;
/** Each report is a log entry. The last one is kept for the news that all ports are open. */
const maxReports = 20;

/** Returns undefined once the task should no longer run. */
type Current = () => { readonly task: WireTask; readonly view: ContainerView } | undefined;

/** Shortens the lists, but not by the `wanted` ports, which would then seem closed. */
function shortened({ ports, loopbackPorts }: Listening, wanted: ReadonlySet<number>): Listening {
  const some = (all: readonly number[]) =>
    all
      .toSorted((a, b) => Number(wanted.has(b)) - Number(wanted.has(a)))
      .slice(0, maxListeningPorts)
      .sort((a, b) => a - b);
  return { ports: some(ports), loopbackPorts: some(loopbackPorts) };
}

export class PortMonitor {
  readonly #options: { readonly engine: Engine; readonly clock: Clock };
  readonly #status: TaskStatus;
  readonly #current: Current;
  /** Stays set during the reading that it starts. */
  #timer: Timer | undefined;
  #readings = 0;
  /** The status doesn't show this if the routes have more ports than it lists. */
  #areAllOpen = false;

  constructor(options: { engine: Engine; clock: Clock }, status: TaskStatus, current: Current) {
    this.#options = options;
    this.#status = status;
    this.#current = current;
  }

  /** Updates the status. The first call belongs just before the change to `running`, which then reports the result. */
  async read(): Promise<void> {
    const view = this.#current()?.view;
    const wanted = this.#wanted();
    if (typeof view !== 'object' || wanted.size === 0) return;
    const found = await this.#options.engine.listening?.(view);
    if (found === undefined || this.#current() === undefined) return;
    this.#areAllOpen = wanted.isSubsetOf(new Set(found.ports));
    const listening = shortened(found, wanted);
    const { listening: before, listeningReports = 0 } = this.#status.current;
    if (JSON.stringify(listening) === JSON.stringify(before)) return;
    if (listeningReports < maxReports - (this.#areAllOpen ? 0 : 1))
      this.#status.setListening(listening, listeningReports + 1);
  }

  /** Reads again while a port is closed. A task that runs without a first reading never gets one, or an upgrade would cause a log entry for each task. */
  watch(): void {
    const { state, listening } = this.#status.current;
    if (this.#timer || this.#areAllOpen || state !== 'running' || listening === undefined) return;
    if (this.#wanted().isSubsetOf(new Set(listening.ports))) return;
    const pauseMs = backoffMs(Math.floor(this.#readings++ / readingsPerPause), firstPauseMs, longestPauseMs);
    this.#timer = this.#options.clock.after(pauseMs, async () => {
      await this.read();
      this.#timer = undefined;
      this.watch();
    });
  }

  stop(): void {
    this.#timer?.cancel();
  }

  #wanted(): Set<number> {
    const routes = routesOf(this.#current()?.task.service_annotations?.labels ?? {});
    return new Set(routes.flatMap(({ port }) => port || []));
  }
}
