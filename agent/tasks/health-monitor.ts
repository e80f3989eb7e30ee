/**
 * Watches a task's health check until it passes. In: the container's state, and the service's health check. Out: periodic calls of `onChange`, because
 * no event reports the output of a check.
 *
 * On engines without `start_interval` (Docker Engine before 25.0), the agent runs the checks of the start period itself. As on newer engines, a passing
 * check makes the container healthy and a failing check is ignored. These checks stop when the start period ends.
 */
import type { HealthConfig__Output } from '../../proto/generated/docker/swarmkit/v1/HealthConfig.ts';
import { millisecondsOf } from '../../proto/rpc/wire-values.ts';
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';
import type { ContainerState, EngineExecs } from '../engine/engine.ts';
import { runHealthCheck } from '../engine/health-check.ts';

/** How often the health check's latest output is read until the check passes. */
const inspectEveryMs = 2_000;

export class HealthMonitor {
  readonly #execs: EngineExecs;
  readonly #clock: Clock;
  readonly #onChange: () => void;
  #inspectTimer: Timer | undefined;
  #checkTimer: Timer | undefined;
  /** When this agent first saw the container starting. */
  #startedAtMs: number | undefined;
  #isChecking = false;
  #hasPassed = false;
  /** The output of the agent's own last check. */
  #output = '';
  #isStopped = false;

  /** `onChange` is called when the container must be inspected again. */
  constructor(execs: EngineExecs, clock: Clock, onChange: () => void) {
    this.#execs = execs;
    this.#clock = clock;
    this.#onChange = onChange;
  }

  /** Adds the result of the agent's own checks to `view`, as long as the engine's checks have no result. */
  seen(view: ContainerState): ContainerState {
    if (view.health !== 'starting') return view;
    if (this.#hasPassed) return { ...view, health: 'healthy' };
    return view.healthOutput === '' ? { ...view, healthOutput: this.#output } : view;
  }

  /** Schedules the next inspection of a starting container, and the next health check that the agent itself runs. */
  watch(view: ContainerState, config: HealthConfig__Output | undefined): void {
    if (this.#isStopped) return;
    this.inspectLater();
    if (view.healthCheck === undefined || view.healthCheck.hasStartInterval) return;
    const intervalMs = millisecondsOf(config?.start_interval);
    if (intervalMs <= 0 || this.#checkTimer !== undefined || this.#isChecking) return;
    const now = this.#clock.monotonicMs();
    this.#startedAtMs ??= now;
    if (now + intervalMs > this.#startedAtMs + millisecondsOf(config?.start_period)) return;
    this.#checkTimer = this.#clock.after(intervalMs, () => {
      this.#checkTimer = undefined;
      void this.#check(view);
    });
  }

  /** Schedules one more inspection. */
  inspectLater(): void {
    if (this.#isStopped) return;
    this.#inspectTimer ??= this.#clock.after(inspectEveryMs, () => {
      this.#inspectTimer = undefined;
      this.#onChange();
    });
  }

  /** Stops monitoring. A check that is already running is not interrupted. */
  stop(): void {
    this.#isStopped = true;
    this.#inspectTimer?.cancel();
    this.#checkTimer?.cancel();
  }

  async #check({ id, healthCheck }: ContainerState): Promise<void> {
    this.#isChecking = true;
    try {
      const { hasPassed, output } = await runHealthCheck(this.#execs, id, healthCheck!, this.#clock);
      this.#hasPassed = hasPassed;
      this.#output = output;
    } catch {
      // The container has exited, or the engine does not answer. The task learns of both in other ways.
    } finally {
      this.#isChecking = false;
    }
    if (!this.#isStopped) this.#onChange();
  }
}
