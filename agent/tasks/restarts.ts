/**
 * Applies the restart policy of a task that keeps its container, as Docker does. In: the task's status and container. Out: the next action, and the
 * delay before a restart. None of this needs the managers.
 */
import { isTerminal, stableRunMs } from '../../proto/objects/task-state.ts';
import { millisecondsOf } from '../../proto/rpc/wire-values.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import type { AgentStatus, Exit, WireTask } from '../message-conversion.ts';
import { type Action, type ContainerView, type DesiredTask, nextAction } from './next-action.ts';

/** Docker's values, except that Docker waits for up to a minute. An application would then stay down long after its database is back. */
const firstDelayMs = 100;
const longestDelayMs = 4_000;
const steadyRunMs = 10_000;

/** The exits after which the container starts again. */
export type Policy = 'none' | 'on-failure' | 'any';

export interface Rules {
  readonly isOfProject: boolean;
  /** Undefined if only the managers restart the task. */
  readonly policy: Policy | undefined;
  /**
   * Whether the daemon or the engine was away since the container last ran. The host may have rebooted, and the task may have been replaced, so
   * the managers decide.
   */
  readonly isEndUnseen: boolean;
}

/** Works like nextAction, but keeps the container where the task would otherwise end. Pure. */
export function nextActionInPlace(
  status: AgentStatus,
  desired: DesiredTask,
  container: ContainerView,
  rules: Rules,
): Action {
  const action = nextAction(status, desired, container, rules.isOfProject);
  const isWanted = (desired === 'ready' || desired === 'running') && !isTerminal(status.state);
  if (!isWanted || typeof container !== 'object') return action;
  const { policy, isEndUnseen } = rules;
  if (container.phase === 'running')
    return action.kind === 'stop' && status.state === 'running' && policy === 'none'
      ? { kind: 'withdraw' }
      : action;
  if (container.phase !== 'exited') return action;
  if (status.awaitsStart) return beforeNextStart(status, rules) ?? action;
  if (action.kind !== 'advance' || !isTerminal(action.state) || isEndUnseen) return action;
  const { state, err = '', isCleanExit } = action;
  const restarts = policy === 'any' || (policy === 'on-failure' && state === 'failed');
  return restarts ? { kind: 'restart', exit: { state, err, ...(isCleanExit && { isCleanExit }) } } : action;
}

function beforeNextStart({ state }: AgentStatus, { policy, isEndUnseen }: Rules): Action | undefined {
  if (state === 'preparing') return { kind: 'prepare' };
  if (state !== 'starting' || policy === undefined) return undefined;
  if (!isEndUnseen) return { kind: 'start' };
  const err = 'shoald or the container engine was stopped before the container could start again';
  return { kind: 'advance', state: 'failed', message: 'starting', err, isInterrupted: true };
}

/** Remembers the recent runs of one task. */
export class Restarts {
  readonly #clock: Clock;
  /** Monotonic, as are all times here. */
  #runningSinceMs: number;
  #shortRuns = 0;
  #delayMs = 0;
  /** The times of the restarts, if the policy has a window. */
  #recent: number[] = [];

  constructor(clock: Clock, { atMs }: AgentStatus) {
    this.#clock = clock;
    this.#runningSinceMs = clock.monotonicMs() - Math.max(0, clock.now() - atMs);
  }

  onRunning(): void {
    this.#runningSinceMs = this.#clock.monotonicMs();
  }

  /** Returns the policy for the next exit. It is `none` once the attempts are used up. */
  policyOf(task: WireTask, { restartCount = 0 }: AgentStatus): Policy | undefined {
    if (!task.restarts_in_place) return undefined;
    const { restart } = task.spec ?? {};
    const limit = Number(restart?.max_attempts ?? 0);
    const attempts = millisecondsOf(restart?.window) > 0 ? this.#withinWindow(task).length : restartCount;
    if (limit > 0 && attempts >= limit) return 'none';
    // NONE is the enumeration's zero, which a message leaves out.
    return restart ? policies[restart.condition ?? 'NONE'] : 'any';
  }

  /** Counts a restart, and returns the status until the next start. */
  begin(task: WireTask, status: AgentStatus, exit: Omit<Exit, 'ranMs'>): Partial<AgentStatus> {
    const nowMs = this.#clock.monotonicMs();
    const ranMs = status.state === 'running' ? Math.max(1, nowMs - this.#runningSinceMs) : 0;
    if (ranMs >= steadyRunMs) this.#shortRuns = 0;
    const { delay } = task.spec?.restart ?? {};
    this.#delayMs = delay
      ? millisecondsOf(delay)
      : backoffMs(this.#shortRuns++, firstDelayMs, longestDelayMs);
    this.#recent = [...this.#withinWindow(task), nowMs];
    const lastExit: Exit = {
      ...exit,
      ranMs,
      exitCode: status.container?.exitCode ?? 0,
      atMs: this.#clock.now(),
      ...(status.isOutOfMemory && { isOutOfMemory: true }),
    };
    return {
      message: `restarting after ${exit.err.replace(/^task: /, '') || 'exit (0)'}`,
      restartCount: (status.restartCount ?? 0) + 1,
      lastExit,
      firstExit: ranMs < stableRunMs ? (status.firstExit ?? lastExit) : lastExit,
      awaitsStart: true,
    };
  }

  /** Returns the time to wait before the next start. A second try doesn't wait again. */
  takeDelayMs(): number {
    const delayMs = this.#delayMs;
    this.#delayMs = 0;
    return delayMs;
  }

  #withinWindow({ spec }: WireTask): number[] {
    const sinceMs = this.#clock.monotonicMs() - millisecondsOf(spec?.restart?.window);
    return this.#recent.filter((atMs) => atMs > sinceMs);
  }
}

const policies = { NONE: 'none', ON_FAILURE: 'on-failure', ANY: 'any' } as const;
