/** Prepares and starts one task's container, for its controller. In: the task. Out: the container, and the status if a step fails. */
import type { LimitFunction } from 'p-limit';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import { type ClockAndLog, delay, untilAborted } from '../../proto/runtime/runtime.ts';
import type { ContainerState } from '../engine/engine.ts';
import { isMissingNetwork } from '../engine/network-refusals.ts';
import type { AgentStatus, WireTask } from '../message-conversion.ts';
import {
  createContainer,
  type PreparationOptions,
  type PreparedContainer,
  prepareContainer,
  reuseContainer,
} from './container-preparation.ts';
import type { ContainerView } from './next-action.ts';
import { ProgressReporter } from './progress-reporter.ts';
import type { TaskStatus } from './task-status.ts';

/** How often a container start may be retried after restoring iptables chains. A container with published ports needs several retries. */
const maxRestoredStarts = 4;

export interface StarterOptions extends PreparationOptions, ClockAndLog {
  /** Limits how many containers are created and started at once. */
  readonly semaphore: LimitFunction;
  /** Called with the container's image when the engine couldn't start a container. */
  readonly onStartFailure?: (imageId: string | undefined) => void;
}

/** The parts of the task's controller. */
interface Controller {
  task(): WireTask;
  view(): ContainerView;
  setView(container: ContainerState): void;
  inspect(): Promise<void>;
  /** Has the container inspected before the next action. */
  inspectLater(): void;
  removeContainer(): Promise<void>;
  /** Resolves with false if the container can't start yet. */
  startContainer(containerId: string): Promise<boolean>;
  advance(state: AgentStatus['state'], message: string, err: string): void;
  reportProgress(message: string): void;
}

/** The methods throw only if the engine or a network is unavailable. */
export class ContainerStarter {
  readonly #options: StarterOptions;
  readonly #status: TaskStatus;
  readonly #controller: Controller;
  readonly #progress: ProgressReporter;
  #step: AbortController | undefined;
  /** Whether the task was prepared a second time because its network was gone. There is no third attempt. */
  #wasPreparedAgain = false;
  /** How often the start was retried after restoring iptables chains. */
  #restoredStarts = 0;

  constructor(options: StarterOptions, status: TaskStatus, controller: Controller) {
    this.#options = options;
    this.#status = status;
    this.#controller = controller;
    this.#progress = new ProgressReporter(options.clock, controller.reportProgress);
  }

  /** Cancels the preparation, or the wait before the start. */
  cancel(reason: string): void {
    this.#step?.abort(new Error(reason));
  }

  /** Creates the container, or makes the exited one ready for its next start. */
  async prepare(): Promise<void> {
    const { task, view, advance } = this.#controller;
    const { signal } = this.#beginStep();
    const kept = view();
    try {
      const prepared = await prepareContainer(task, this.#options, this.#progress, {
        signal,
        isTask: true,
        onImageVolumes: (imageVolumes) => this.#status.update({ imageVolumes }),
        isKept: typeof kept === 'object',
      });
      if (signal.aborted) return;
      this.#status.setPullWarning(prepared.pullWarning);
      const made = this.#options.semaphore(() =>
        typeof kept === 'object' ? this.#reuse(kept.id, prepared, signal) : this.#create(prepared, signal),
      );
      await this.#progress.during('waiting for the engine to create its container', made);
    } catch (error) {
      if (isShoalError(error, 'unavailable')) throw error;
      if (!signal.aborted) advance('rejected', this.#status.current.message, messageOf(error));
    } finally {
      this.#step = undefined;
    }
  }

  async #create(prepared: PreparedContainer, signal: AbortSignal): Promise<void> {
    const { task, setView, advance, reportProgress: onWait } = this.#controller;
    if (await createContainer(task, prepared, this.#options, setView, { signal, onWait }))
      advance('ready', 'prepared', '');
  }

  async #reuse(id: string, prepared: PreparedContainer, signal: AbortSignal): Promise<void> {
    const { task, advance, removeContainer, reportProgress: onWait } = this.#controller;
    if (await reuseContainer(task(), id, prepared, this.#options, { signal, onWait }))
      return advance('ready', 'prepared', '');
    this.#options.log.warn(
      { task: task().id },
      'a container is replaced, because its mounts or name servers have changed',
    );
    await removeContainer();
  }

  async start(delayMs: number): Promise<void> {
    const { task, view, inspect, inspectLater, advance } = this.#controller;
    const container = view();
    if (typeof container !== 'object') return;
    const { signal } = this.#beginStep();
    try {
      if (delayMs > 0) await untilAborted(delay(this.#options.clock, delayMs), signal);
      // The node's DNS server has forgotten a container that has exited.
      if (this.#status.current.setbacks) await this.#options.networks.attach(task());
      const refusal = await this.#startGuarded(container.id, signal);
      if (refusal !== undefined) return advance('rejected', 'starting', refusal);
      await inspect();
    } catch (error) {
      if (isShoalError(error, 'unavailable')) throw error;
      if (signal.aborted) inspectLater();
      else await this.#afterFailedStart(error);
    } finally {
      this.#step = undefined;
    }
  }

  /** Starts the container. If the task's volumes don't allow the start, resolves with the reason instead. */
  #startGuarded(containerId: string, signal: AbortSignal): Promise<string | undefined> {
    const { semaphore, volumeGuard } = this.#options;
    return volumeGuard.start({
      task: this.#controller.task,
      containerId,
      signal,
      onWait: this.#controller.reportProgress,
      withEngine: (work) => this.#progress.during('waiting for the engine to start its container', work),
      start: async () => {
        if (await semaphore(() => this.#controller.startContainer(containerId)))
          this.#status.clearAwaitedStart();
      },
    });
  }

  async #afterFailedStart(error: unknown): Promise<void> {
    const { view, inspect, removeContainer, advance } = this.#controller;
    const { networks, onStartFailure } = this.#options;
    if (isMissingNetwork(error) && !this.#wasPreparedAgain) {
      this.#wasPreparedAgain = true;
      networks.forget();
      if (!this.#status.current.awaitsStart) await removeContainer();
      return this.prepare();
    }
    if (this.#restoredStarts < maxRestoredStarts && (await networks.restoreMissing(messageOf(error)))) {
      this.#restoredStarts += 1;
      return;
    }
    // Inspect the container to get the exit code of the failed start, such as 127 for an unknown program.
    await inspect();
    // After a restart, the task's program has run.
    if (!this.#status.current.setbacks) this.#status.setStartFailure();
    const container = view();
    if (typeof container === 'object') onStartFailure?.(container.imageId);
    advance('failed', this.#status.current.message, `starting container failed: ${messageOf(error)}`);
  }

  #beginStep(): AbortController {
    this.#step = new AbortController();
    return this.#step;
  }
}
