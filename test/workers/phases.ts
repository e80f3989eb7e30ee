/**
 * Runs the jobs of a run in phases: the quick files, the slow files, and then the extra files for which time remains.
 * After each phase, its failed lab files run once more. Returns one report.
 */
import type { Pool } from './pool.ts';
import type { Job } from './queue.ts';
import { emptyReport, hasViolation, merge, type Report, withRepeated } from './report.ts';

export interface PhaseOptions {
  readonly pool: Pool;
  /** Installs and builds what these slow files need. */
  readonly prepare: (jobs: readonly Job[]) => Promise<void>;
  /** The time until the run's deadline. */
  readonly remainingMs: () => number;
  readonly say: (text: string) => void;
}

/** On a slow machine, the longest extra file and its second run need this long. So do the kernel's build and its file. */
export const extraReserveMs = 30 * 60_000;

const isRed = ({ failures }: Report) => failures.length > 0;
const hasFailedTwice = (report: Report) => isRed(report) && report.firstFailures.length > 0;
const stopsRun = (job: Job, report: Report) => (job.isQuick ? isRed(report) : hasViolation(report));

const phases = ['quick', 'slow', 'extra', 'extra with a kernel'] as const;

function phaseOf({ isQuick, isBackground, isExtra, needsKernel }: Job): (typeof phases)[number] {
  if (isExtra) return needsKernel ? 'extra with a kernel' : 'extra';
  return isQuick && !isBackground ? 'quick' : 'slow';
}

export async function runPhases(jobs: readonly Job[], options: PhaseOptions): Promise<Report> {
  const { pool, prepare, remainingMs } = options;
  const isTooLate = ({ isExtra }: Job) => Boolean(isExtra) && remainingMs() < extraReserveMs;
  const endsPhase = (job: Job, report: Report) => hasViolation(report) || isTooLate(job);
  const reports = new Map<Job, Report>();
  const isStopped = () => [...reports].some(([job, report]) => stopsRun(job, report));
  for (const phase of phases) {
    const chosen = jobs.filter((job) => phaseOf(job) === phase && !isTooLate(job));
    if (isStopped() || chosen.length === 0) continue;
    if (phase !== 'quick') await prepare(chosen);
    for (const [job, report] of await pool.run(chosen, endsPhase)) reports.set(job, report);
    if (!isStopped()) await repeatFailed(reports, options);
  }
  const started = new Set(reports.keys().map(({ name }) => name));
  const unstarted = jobs.filter(({ name }) => !started.has(name));
  const rest = isStopped()
    ? { unstarted: unstarted.length }
    : { lackedTime: unstarted.map(({ name }) => name) };
  return merge([...reports.values(), { ...emptyReport, ...rest }]);
}

async function repeatFailed(
  reports: Map<Job, Report>,
  { pool, remainingMs, say }: PhaseOptions,
): Promise<void> {
  for (const [job, first] of reports) {
    if (!job.mayBeRepeated || !isRed(first)) continue;
    // The run has failed for good, and a fault that breaks every lab would double its time.
    if (reports.values().some(hasFailedTwice)) return;
    const limitMs = remainingMs();
    if (limitMs <= 0) return say(`\n== no time remains to run ${job.name} once more`);
    say(`\n== once more, alone: ${job.name}`);
    const second = merge([...(await pool.run([{ ...job, limitMs }])).values()]);
    reports.set(job, withRepeated(first, second));
  }
}
