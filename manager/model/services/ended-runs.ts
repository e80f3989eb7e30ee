/** Ends runs of a job before their tasks are done. The orchestrator then stops those tasks, and starts none until the next run. Pure. */
import type { CronRun, Service } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Change } from '../change.ts';
import { areManagersUpgraded } from '../feature-version.ts';
import type { View } from '../view.ts';

/** Returns when and why the job's present run was ended, if it was. */
export function earlyEndOf({ JobStatus, Private: { EarlyEnd } }: Service): Service['Private']['EarlyEnd'] {
  return EarlyEnd?.Iteration === JobStatus?.JobIteration.Index ? EarlyEnd : undefined;
}

/** Returns the iterations of a scheduled job's unfinished runs. */
export function unfinishedRuns({ Private }: Service): number[] {
  return (Private.Cron?.Runs ?? []).flatMap((run) => (run.Outcome === 'running' ? run.Iteration! : []));
}

/** Returns the job after the runs with these iterations have failed. */
export function withEndedRuns(
  service: Service,
  iterations: readonly number[],
  Reason: string,
  now: number,
): Service {
  const { Cron } = service.Private;
  const Iteration = service.JobStatus!.JobIteration.Index;
  const ended = (run: CronRun): CronRun =>
    run.Outcome === 'running' && iterations.includes(run.Iteration!)
      ? { ...run, Outcome: 'failed', EndedAt: now, Reason }
      : run;
  return {
    ...service,
    Private: {
      ...service.Private,
      ...(Cron && { Cron: { ...Cron, Runs: Cron.Runs.map(ended) } }),
      ...(iterations.includes(Iteration) && { EarlyEnd: { Iteration, Reason, At: now } }),
    },
  };
}

/** Returns the changes with which a user ends the unfinished runs of a scheduled job. Its schedule continues. */
export function endRunsChanges(view: View, service: Service, now: number): Change[] {
  const iterations = unfinishedRuns(service);
  if (iterations.length === 0) return [];
  // An older leader would start the tasks again.
  if (!areManagersUpgraded(view))
    throw new ShoalError(
      'failed-precondition',
      `ending a run needs newer managers: upgrade all (docs/upgrade.md), or stop the job with its schedule: ${shoal} service stop ${service.Spec.Name}`,
    );
  const object = withEndedRuns(service, iterations, 'a user has killed the run', now);
  return [{ op: 'update', kind: 'service', object }];
}
