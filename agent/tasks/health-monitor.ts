/**
 * Watches a task's health check until it passes. In: the container's state, and the service's health check. Out: periodic calls of `onChange`, because
 * no event reports the output of a check.
 *
 * On engines without `start_interval` (Docker Engine before 25.0), the agent runs the checks of the start period itself. As on newer engines, a passing
 * check makes the container healthy and a failing check is ignored. These checks stop when the start period ends.
 *
 * A task is awaited if it belongs to a Compose project or has a replicated volume. Such a task is often its service's only one, so clients wait while it is
 * replaced, and the engine's first check comes only after 30 s by default. On every engine, the agent therefore checks an awaited task until a check passes.
 */
import type { HealthConfig__Output } from '../../proto/generated/docker/swarmkit/v1/HealthConfig.ts';
import { millisecondsOf } from '../../proto/rpc/wire-values.ts';
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';
import type { ContainerState, EngineExecs, Health } from '../engine/engine.ts';
import { runHealthCheck } from '../engine/health-check.ts';

/** How often the health check's latest output is read until the check passes. */
const inspectEveryMs = 2_000;
/** The pause between the checks of an awaited task. Together with the check itself, it takes about a second. */
const awaitedPauseMs = 700;
/** After this time, the pause is a share of the container's age, so that a container that never gets healthy causes little work. */
const slowDownAfterMs = 60_000;
const pauseShareOfAge = 0.05;

/** Returns the time until the agent's next check of a container that started `ageMs` ago. Infinity leaves all checks to the engine. */
function nextCheckInMs(
  { health, healthCheck }: ContainerState,
  config: HealthConfig__Output | undefined,
  isAwaited: boolean,
  ageMs: number,
): number {
  if (healthCheck === undefined) return Infinity;
  const intervalMs =
    health === 'starting' && !healthCheck.hasStartInterval ? millisecondsOf(config?.start_interval) : 0;
  const isEmulated = intervalMs > 0 && ageMs + intervalMs <= millisecondsOf(config?.start_period);
  const pauseMs = ageMs < slowDownAfterMs ? awaitedPauseMs : ageMs * pauseShareOfAge;
  return Math.min(isEmulated ? intervalMs : Infinity, isAwaited ? pauseMs : Infinity);
}

/**
 * Returns the health of a container that has passed the agent's check, but none of the engine's. The engine's `earlier` failures don't count, because
 * a passing check would have reset them. Neither does its next failure, because that check may have begun before the program was ready.
 */
function healthAfterPass(
  { health, phase, failedChecks }: ContainerState,
  earlier: number | undefined,
): Health {
  if (health === 'starting') return 'healthy';
  if (health !== 'unhealthy' || earlier === undefined || failedChecks === undefined) return health;
  if (failedChecks.count - earlier > failedChecks.limit) return health;
  return phase === 'running' ? 'healthy' : 'ended';
}

export class HealthMonitor {
  readonly #execs: EngineExecs;
  readonly #clock: Clock;
  readonly #onChange: () => void;
  #inspectTimer: Timer | undefined;
  #checkTimer: Timer | undefined;
  /** When this agent first saw the container starting. */
  #startedAtMs: number | undefined;
  #isChecking = false;
  #isAwaited = false;
  #hasPassed = false;
  #hasEnginePassed = false;
  /** How many of the engine's checks had failed when an awaited task passed the agent's check. */
  #earlierFailures: number | undefined;
  /** The output of the agent's own last check. */
  #output = '';
  #isStopped = false;

  /** `onChange` is called when the container must be inspected again. */
  constructor(execs: EngineExecs, clock: Clock, onChange: () => void) {
    this.#execs = execs;
    this.#clock = clock;
    this.#onChange = onChange;
  }

  /** Adds the result of the agent's own checks to `view`, as long as none of the engine's checks has passed. */
  seen(view: ContainerState): ContainerState {
    this.#hasEnginePassed ||= view.health === 'healthy';
    if (this.#hasEnginePassed) return view;
    if (!this.#hasPassed)
      return view.health === 'starting' && view.healthOutput === ''
        ? { ...view, healthOutput: this.#output }
        : view;
    if (this.#isAwaited) this.#earlierFailures ??= view.failedChecks?.count ?? 0;
    const health = healthAfterPass(view, this.#earlierFailures);
    // The engine sends no event for further failures of a container that it considers unhealthy.
    if (view.health === 'unhealthy' && health === 'healthy') this.inspectLater();
    return { ...view, health };
  }

  /** Schedules the next inspection of a starting container, and the next health check that the agent itself runs. */
  watch(view: ContainerState, config: HealthConfig__Output | undefined, isAwaited: boolean): void {
    if (view.health === 'starting') this.inspectLater();
    if (this.#isStopped || this.#hasEnginePassed || this.#checkTimer !== undefined || this.#isChecking)
      return;
    this.#isAwaited = isAwaited;
    const now = this.#clock.monotonicMs();
    this.#startedAtMs ??= now;
    const intervalMs = nextCheckInMs(view, config, isAwaited, now - this.#startedAtMs);
    if (intervalMs === Infinity) return;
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
