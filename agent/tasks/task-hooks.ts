/**
 * Runs a task's `post_start` and `pre_stop` hooks in its container, one after the other. The progress is part of the task's status, so a restarted daemon
 * waits for the hook that is running, and repeats none.
 */
import { type Hook, type HookKind, type Hooks, preStopLimitMs } from '../../proto/options/hooks.ts';
import { serviceOption } from '../../proto/options/service-options.ts';
import { ignoring, isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import { type ClockAndLog, delay, untilAborted } from '../../proto/runtime/runtime.ts';
import { quotedOutput } from '../../proto/syntax/program-output.ts';
import { stopGraceMs } from '../engine/container-spec.ts';
import type { Engine } from '../engine/engine.ts';
import { outputOf } from '../engine/health-check.ts';
import { awaitsPostStart, type WireTask } from '../message-conversion.ts';
import type { TaskStatus } from './task-status.ts';

const exitPollMs = 100;
/** The pause before a hook is tried again while the engine doesn't answer. */
const retryMs = 1_000;

export function hooksOf(task: WireTask): Hooks | undefined {
  return serviceOption(task.service_annotations?.labels ?? {}, 'hooks');
}

interface Options extends ClockAndLog {
  readonly engine: Engine;
}

export class TaskHooks {
  readonly #options: Options;
  readonly #status: TaskStatus;
  readonly #task: () => WireTask;
  #postStart: AbortController | undefined;
  readonly #preStop = new AbortController();

  constructor(options: Options, status: TaskStatus, task: () => WireTask) {
    this.#options = options;
    this.#status = status;
    this.#task = task;
  }

  /** As with Compose, `post_start` doesn't run again after a crash, unless `mustRepeat` is set or the hooks had not succeeded. */
  beforeStart(mustRepeat: boolean): void {
    this.cancelPostStart();
    const { hooks, setbacks } = this.#status.current;
    const isDue = hooksOf(this.#task())?.post_start?.length && (mustRepeat || hooks || !setbacks);
    if (isDue || hooks) this.#status.update({ hooks: isDue ? { kind: 'post_start', next: 0 } : undefined });
  }

  /** Runs the due `post_start` hooks in the background, and then calls `onEnd`. */
  runPostStart(containerId: string, onEnd: () => void): void {
    if (!awaitsPostStart(this.#status.current) || this.#postStart) return;
    this.#postStart = new AbortController();
    void this.#finishPostStart(containerId, this.#postStart.signal, onEnd);
  }

  async #finishPostStart(containerId: string, signal: AbortSignal, onEnd: () => void): Promise<void> {
    const { engine, clock } = this.#options;
    try {
      const failure = await this.#runAll('post_start', containerId, signal);
      // A hook ends with its container. The program's exit then says more, and the restart policy applies.
      const hasExited = failure !== undefined && (await engine.inspect(containerId)).phase !== 'running';
      if (!signal.aborted && !hasExited)
        this.#status.update({ hooks: failure ? { kind: 'post_start', next: 0, failure } : undefined });
    } catch {
      if (!signal.aborted) await delay(clock, retryMs);
    }
    if (signal.aborted) return;
    this.#postStart = undefined;
    onEnd();
  }

  /** A hook that fails or takes too long skips the later ones, but can't keep the container from stopping. Throws while the engine doesn't answer. */
  async runPreStop(containerId: string): Promise<void> {
    const task = this.#task();
    const limitMs = preStopLimitMs(hooksOf(task), stopGraceMs(task));
    const { hooks } = this.#status.current;
    if (limitMs === 0 || (hooks?.kind === 'pre_stop' && hooks.failure)) return;
    if (hooks?.kind !== 'pre_stop') this.#status.update({ hooks: { kind: 'pre_stop', next: 0 } });
    const late = new AbortController();
    const timer = this.#options.clock.after(limitMs, () =>
      late.abort(`they took more than ${limitMs / 1000} s; raise stop_grace_period`),
    );
    const signal = AbortSignal.any([late.signal, this.#preStop.signal]);
    const failure = await this.#runAll('pre_stop', containerId, signal)
      .catch((error: unknown) => {
        if (!signal.aborted) throw error;
        return `the pre_stop hooks have not finished: ${signal.reason}`;
      })
      .finally(() => timer.cancel());
    if (failure) this.#status.update({ hooks: { kind: 'pre_stop', next: 0, failure } });
  }

  /** The managers count on the end of an isolated task within its grace period. */
  skipPreStop(): void {
    this.#preStop.abort('the node has lost contact with the managers');
  }

  get isUrgent(): boolean {
    return this.#preStop.signal.aborted;
  }

  cancelPostStart(): void {
    this.#postStart?.abort();
    this.#postStart = undefined;
  }

  /** Resolves with the first failure, if there is one. */
  async #runAll(kind: HookKind, containerId: string, signal: AbortSignal): Promise<string | undefined> {
    const all = hooksOf(this.#task())?.[kind] ?? [];
    for (let next = this.#status.current.hooks?.next ?? 0; next < all.length; next += 1) {
      signal.throwIfAborted();
      const name = `${kind} hook ${next + 1}`;
      const onStarted = (execId: string) =>
        this.#status.update({ message: `running ${name}`, hooks: { kind, next, execId } });
      const failure = await untilAborted(this.#run(all[next]!, containerId, signal, onStarted), signal);
      if (failure !== undefined) return `${name} ${failure}`;
      this.#status.update({ hooks: { kind, next: next + 1 } });
    }
    return undefined;
  }

  /** The engine's errors are quoted like output, because they repeat the command. */
  async #run(
    hook: Hook,
    containerId: string,
    signal: AbortSignal,
    onStarted: (execId: string) => void,
  ): Promise<string | undefined> {
    const { execs } = this.#options.engine;
    try {
      let { execId } = this.#status.current.hooks ?? {};
      let output = '';
      // An engine forgets a command some minutes after its end.
      if (!execId || !(await execs.inspect(execId).catch(ignoring('not-found')))) {
        execId = await execs.create(containerId, commandOf(hook));
        const stream = await execs.start(execId, false);
        if (!signal.aborted) onStarted(execId);
        output = await outputOf(stream);
      }
      for (;;) {
        const { isRunning, exitCode } = await execs.inspect(execId);
        if (!isRunning)
          return exitCode === 0 ? undefined : `exited with status ${exitCode}${quotedOutput(output)}`;
        await untilAborted(delay(this.#options.clock, exitPollMs), signal);
      }
    } catch (error) {
      if (isShoalError(error, 'unavailable')) throw error;
      return `could not start${quotedOutput(messageOf(error))}`;
    }
  }
}

function commandOf({ command, environment = [], user = '', working_dir = '', privileged = false }: Hook) {
  const streams = { tty: false, stdin: false, stdout: true, stderr: true, detachKeys: '' };
  return { ...streams, command, env: environment, user, workingDir: working_dir, privileged };
}
