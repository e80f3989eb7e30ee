/** shoal service runs: the schedule of a job and the outcome of its runs. */

import type { Command } from 'commander';
import type { Run, RunsAnswer } from '../../../proto/api/services.ts';
import { capital } from '../../../proto/syntax/wording.ts';
import { type Context, listOptions } from '../../client/command-context.ts';
import { type Column, type ListOptions, print, printList } from '../../output/output.ts';
import { ago } from '../../output/value-text.ts';

export function addRuns(service: Command, context: Context): void {
  listOptions(
    service
      .command('runs')
      .description("show a job's schedule, next run and past runs")
      .argument('<service>'),
  ).action(async (name: string, flags: ListOptions) => {
    const path = `/services/${encodeURIComponent(name)}/runs`;
    const { Schedule, Timezone, Overlap, IsStopped, NextAt, Runs } = await context
      .client()
      .get<RunsAnswer>(path);
    if (!flags.quiet && flags.format === undefined) {
      const next = IsStopped ? 'stopped: no next run' : `next run: ${NextAt ?? 'never'}`;
      print(`schedule: ${Schedule} (${Timezone}), overlap: ${Overlap}, ${next}`);
    }
    printList(Runs, columns(context.clock.now()), (run) => run.ScheduledAt, flags);
  });
}

function columns(nowMs: number): Column<Run>[] {
  return [
    { heading: 'RUN', field: 'Iteration', value: (run) => String(run.Iteration ?? '') },
    { heading: 'SCHEDULED', field: 'ScheduledAt', value: (run) => run.ScheduledAt },
    { heading: 'STARTED', field: 'StartedAt', value: (run) => run.StartedAt ?? '' },
    { heading: 'TOOK', field: 'Took', value: took },
    { heading: 'OUTCOME', field: 'Outcome', value: (run) => outcome(run, nowMs) },
  ];
}

function took({ StartedAt, EndedAt }: Run): string {
  if (StartedAt === undefined || EndedAt === undefined) return '';
  return `${((Date.parse(EndedAt) - Date.parse(StartedAt)) / 1000).toFixed(1)}s`;
}

function outcome({ Outcome, EndedAt, Reason }: Run, nowMs: number): string {
  const when = EndedAt === undefined || Outcome === 'skipped' ? '' : ` ${ago(EndedAt, nowMs).toLowerCase()}`;
  return `${capital(Outcome)}${when}${Reason ? `: ${Reason}` : ''}`;
}
