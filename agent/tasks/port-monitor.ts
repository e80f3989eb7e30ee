/**
 * Watches a task until it listens on the ports of its routes and, in a stack, on its published ports. In: the task and its container. Out: the listening ports, in the task's status.
 * That status outlives the daemon, so a restarted daemon reads only for the tasks that still lack a port.
 */
import { stackLabel } from '../../proto/objects/objects.ts';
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
/** After about ten minutes, no deploy waits for the port, which the program may simply not use. */
const quickReadings = 600;
const idlePauseMs = 10_000;
/** Each report is a log entry. After these, only the opening of a wanted port is reported. */
const maxReports = 19;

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
  #hasRead = false;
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
    this.#hasRead = true;
    const found = await this.#options.engine.listening?.(view);
    if (found === undefined || this.#current() === undefined) return;
    this.#areAllOpen = wanted.isSubsetOf(new Set(found.ports));
    const listening = shortened(found, wanted);
    const { listening: before, listeningReports = 0 } = this.#status.current;
    if (JSON.stringify(listening) === JSON.stringify(before)) return;
    const hasOpened = listening.ports.some((port) => wanted.has(port) && !before?.ports.includes(port));
    if (listeningReports < maxReports || hasOpened)
      this.#status.setListening(listening, listeningReports + 1);
  }

  /** Reads again while a port is closed. A task without any report, as after an upgrade, gets one try, because the next deploy compares with it. */
  watch(): void {
    const { state, listening } = this.#status.current;
    if (this.#timer || this.#areAllOpen || state !== 'running' || (this.#hasRead && !listening)) return;
    if (this.#wanted().isSubsetOf(new Set(listening?.ports))) return;
    const count = this.#readings++;
    const pauseMs =
      count < quickReadings
        ? backoffMs(Math.floor(count / readingsPerPause), firstPauseMs, longestPauseMs)
        : idlePauseMs;
    this.#timer = this.#options.clock.after(pauseMs, async () => {
      await this.read();
      this.#timer = undefined;
      this.watch();
    });
  }

  /** Forgets what was read, because a container that starts again opens its ports anew. */
  stop(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    this.#readings = 0;
    this.#hasRead = false;
    this.#areAllOpen = false;
  }

  #wanted(): Set<number> {
    const { service_annotations, endpoint } = this.#current()?.task ?? {};
    const labels = service_annotations?.labels ?? {};
    const published = (stackLabel in labels && endpoint?.spec?.ports) || [];
    return new Set([
      ...routesOf(labels).flatMap(({ port }) => port || []),
      ...published.flatMap(({ protocol = 'TCP', target_port }) => (protocol === 'TCP' && target_port) || []),
    ]);
  }
}
