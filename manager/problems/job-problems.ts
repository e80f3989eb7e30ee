/** Describes the runs of a job that have failed or were missed. Each problem lasts until a run completes. Pure. */
import type { Problem, Remedy } from '../../proto/api/problems.ts';
import type { Service } from '../../proto/objects/objects.ts';
import { cronOptions } from '../../proto/options/service-options.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { counted } from '../../proto/syntax/wording.ts';
import { type Details, problemOf, serviceObject } from '../model/problem.ts';
import { earlyEndOf, unfinishedRuns } from '../model/services/ended-runs.ts';
import type { View } from '../model/view.ts';

type Failure = Details & { readonly kind: 'job-failed' };

/** Reports the failed runs of a scheduled job, and a run of any job that was ended early. */
export function failedRuns({ view, service }: { view: View; service: Service }): Failure | undefined {
  return failedScheduledRuns(view, service) ?? endedRun(view, service);
}

function failedScheduledRuns(view: View, service: Service): Failure | undefined {
  const ended = (service.Private.Cron?.Runs ?? []).filter(({ Outcome }) =>
    ['failed', 'replaced', 'complete'].includes(Outcome),
  );
  const failed = ended.slice(ended.findLastIndex(({ Outcome }) => Outcome === 'complete') + 1);
  const [first, last] = [failed[0], failed.at(-1)];
  if (!first || !last || !cronOptions(service.Spec.Labels)) return undefined;
  const task = view
    .find('task', 'service', service.ID)
    .findLast(({ Status, JobIteration }) =>
      last.Reason ? JobIteration?.Index === last.Iteration : ['failed', 'rejected'].includes(Status.State),
    );
  const reason =
    last.Outcome === 'replaced'
      ? 'it had not ended when the next run began'
      : (last.Reason ?? task?.Status.Err);
  // A forced run would end the one that is active.
  const isRunning = unfinishedRuns(service).length > 0;
  const [which, beforeReason] =
    failed.length > 1 ? [`last ${failed.length} runs`, '; the latest'] : ['last run', ''];
  return {
    kind: 'job-failed',
    Cause: `its ${which} failed${reason ? `${beforeReason}: ${reason}` : ''}`,
    Advice: [logRemedy(service), runsRemedy(service), ...(isRunning ? [] : [runNowRemedy(service)])],
    sinceMs: first.EndedAt ?? first.ScheduledAt,
    TaskID: task?.ID,
  };
}

function endedRun(view: View, service: Service): Failure | undefined {
  const end = earlyEndOf(service);
  if (!end) return undefined;
  return {
    kind: 'job-failed',
    Cause: `the job has failed: ${end.Reason}`,
    Advice: [logRemedy(service), runNowRemedy(service)],
    sinceMs: end.At,
    TaskID: view.find('task', 'service', service.ID).at(-1)?.ID,
  };
}

/** Unlike the other problems of a service, this one is listed while the service is stopped, which is easily forgotten. */
export function missedRunProblems(service: Service): Problem[] {
  const { Spec, IsStopped, Private } = service;
  const missed = Private.Cron?.Missed;
  if (!missed || !cronOptions(Spec.Labels)) return [];
  const isRunning = unfinishedRuns(service).length > 0;
  const ofStopped = [
    { Text: 'to resume its schedule', Command: `${shoal} service start ${Spec.Name}` },
    { Text: 'if it is no longer needed', Command: `${shoal} service rm ${Spec.Name}` },
  ];
  const ofStarted = isRunning
    ? [{ Text: 'if its runs hang, give it a time limit with --job-timeout, or the label shoal.job.timeout' }]
    : [runNowRemedy(service)];
  return [
    problemOf(serviceObject(service), 'job-failed', {
      topic: 'missed-runs',
      Cause: `it has missed ${counted(missed.Count, 'scheduled run')}, because ${missed.Reason}`,
      Advice: [...(IsStopped ? ofStopped : ofStarted), runsRemedy(service)],
      sinceMs: missed.Since,
    }),
  ];
}

function logRemedy({ Spec }: Service): Remedy {
  return readOnly('to see its last log lines', `${shoal} service why ${Spec.Name}`);
}

function runsRemedy({ Spec }: Service): Remedy {
  return readOnly('to list its runs', `${shoal} service runs ${Spec.Name}`);
}

function runNowRemedy({ Spec }: Service): Remedy {
  return {
    Text: 'a completed run ends this problem; to run it now',
    Command: `${shoal} service update --force ${Spec.Name}`,
  };
}
