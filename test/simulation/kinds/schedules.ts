/**
 * Checks the invariants of scheduled jobs:
 * - The next time follows from the schedule.
 * - Each run that is due while a manager leads either starts or is stored as skipped.
 * - Two runs overlap only when the service allows it.
 */

import type { View } from '../../../manager/model/view.ts';
import type { Store } from '../../../manager/store/store.ts';
import type { CronRun, Service, Task } from '../../../proto/objects/objects.ts';
import { isActive, isTerminal } from '../../../proto/objects/task-state.ts';
import { cronOptions } from '../../../proto/options/service-options.ts';
import { short } from '../invariants/invariants.ts';
import type { AppliedEvent, InvariantContext } from './invariant-context.ts';
import { periodMsOf } from './specs.ts';

/** How late a run may start while the same manager leads and can commit entries. */
const lateMs = 3_000;

export class ScheduleInvariants {
  readonly #context: InvariantContext;

  constructor(context: InvariantContext) {
    this.#context = context;
  }

  onEvent({ store, event, entryNow }: AppliedEvent): void {
    if (event.kind === 'task' && event.op === 'create') this.#apart(store, event.object);
    if (event.kind === 'service' && event.op === 'update' && event.previous)
      this.#moved(event.object, event.previous, entryNow);
  }

  #lost(service: Service, what: string): void {
    this.#context.violate('schedule-kept', `${service.Spec.Name}: ${what}`);
  }

  #moved(service: Service, previous: Service, entryNow: number): void {
    const options = cronOptions(service.Spec.Labels);
    const periodMs = periodMsOf(options?.schedule);
    const [before, after] = [previous.Private.Cron, service.Private.Cron];
    if (before && !after) this.#lost(service, 'its runs are forgotten');
    if (!options || !after || periodMs === undefined) return;
    if (!after.Schedule.startsWith(`${options.schedule} `)) return;
    const next = (moment: number): number => (Math.floor(moment / periodMs) + 1) * periodMs;
    if (before?.Schedule !== after.Schedule) {
      // The next run time is computed shortly before the log entry is created.
      const isNext = after.NextAt === next(entryNow) || after.NextAt === next(entryNow - 1_000);
      if (!isNext) this.#lost(service, `at ${entryNow} it is to run at ${after.NextAt}`);
      return;
    }
    if (before.NextAt === after.NextAt) return;
    const run = after.Runs.find(({ ScheduledAt }) => ScheduledAt === before.NextAt);
    const moment = run?.StartedAt ?? run?.EndedAt;
    if (run === undefined || moment === undefined || before.NextAt === undefined) {
      this.#lost(service, `was to run at ${before.NextAt}, and the next time is ${after.NextAt}`);
      return;
    }
    if (moment < before.NextAt) this.#lost(service, `ran at ${moment}, and was to run at ${before.NextAt}`);
    if (after.NextAt !== next(moment))
      this.#lost(service, `ran at ${moment}, and is to run next at ${after.NextAt}`);
    this.#overlap(service, run, after.Runs);
  }

  #overlap(service: Service, run: CronRun, runs: readonly CronRun[]): void {
    const overlap = cronOptions(service.Spec.Labels)?.overlap;
    const others = runs.filter((other) => other !== run && other.Outcome === 'running');
    const { violate } = this.#context;
    const name = service.Spec.Name;
    if (run.Outcome === 'running' && overlap !== 'allow' && others.length > 0)
      violate('runs-apart', `${name} (${overlap}) begins a run while another is not over`);
    if (run.Outcome === 'running' && run.Iteration !== service.JobStatus?.JobIteration.Index)
      violate('schedule-kept', `${name} has a run that is not its iteration`);
    if (run.Outcome === 'skipped' && (overlap !== 'forbid' || others.length === 0))
      violate('schedule-kept', `${name} (${overlap}) skips a run for none`);
  }

  /** A run must not start while a task of an earlier run is active. */
  #apart(store: Store, task: Task): void {
    const service = store.get('service', task.ServiceID);
    const options = service && cronOptions(service.Spec.Labels);
    if (!options || options.overlap === 'allow') return;
    const other = store
      .find('task', 'service', task.ServiceID)
      .find(
        (one) =>
          one.JobIteration?.Index !== task.JobIteration?.Index &&
          isActive(one) &&
          !isTerminal(one.Status.State),
      );
    if (other)
      this.#context.violate(
        'runs-apart',
        `task ${short(task.ID)} of run ${task.JobIteration?.Index} begins while ${short(other.ID)} of run ${other.JobIteration?.Index} goes on`,
      );
  }

  /**
   * Called periodically. `leaderNow` is the time on the leader's clock. `steadyMs` is how long the current leader has been able to commit entries
   * without a clock jump.
   */
  check(store: View, leaderNow: number, steadyMs: number): void {
    for (const service of store.list('service')) {
      const periodMs = periodMsOf(cronOptions(service.Spec.Labels)?.schedule);
      const dueAt = service.Private.Cron?.NextAt;
      if (periodMs === undefined || steadyMs < periodMs + lateMs) continue;
      const isNew = leaderNow - Date.parse(service.CreatedAt) < periodMs + lateMs;
      if (dueAt === undefined && !isNew) this.#lost(service, 'no time comes any more');
      else if (dueAt === undefined) continue;
      else if (leaderNow - dueAt > lateMs)
        this.#lost(service, `is due for ${leaderNow - dueAt} ms, and does not run`);
    }
  }
}
