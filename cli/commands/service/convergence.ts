/** Waits until a service or a stack has converged, and shows the progress as the docker CLI does. Ctrl-C stops only the waiting. */
import type { Progress, ProgressQuery, ServiceProgress } from '../../../proto/api/progress.ts';
import type { Service } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { withOutput } from '../../../proto/syntax/program-output.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Context, WaitFlags } from '../../client/command-context.ts';
import { printNote } from '../../output/output.ts';
import { Screen } from '../../output/service-progress.ts';
import { waitError, waitFor } from '../progress/wait.ts';

/** Nobody waits for a scheduled job, unless the change `startsRun`. */
export async function waitForConvergence(
  context: Context,
  id: string,
  flags: WaitFlags,
  { startsRun = false } = {},
): Promise<void> {
  if (flags.detach) return;
  const { Spec, IsStopped } = await context.client().get<Service>(`/services/${id}`);
  if (IsStopped || ('shoal.cron' in Spec.Labels && !startsRun))
    return noteIdle(Spec.Name, IsStopped ? 'stopped' : 'scheduled');
  const end = await showProgress(context, { services: [id], goal: 'converged' }, flags);
  if (!end)
    return printNote(
      `Operation continuing in background.\nUse \`${shoal} service ps ${id}\` to check progress.`,
    );
  const [service] = end.Services;
  if (!service) throw new ShoalError('not-found', `service ${id} not found`);
  if (service.State === 'failed')
    throw waitError(withOutput(service.Reason!, service.Output), service.Advice);
}

function noteIdle(name: string, idle: NonNullable<ServiceProgress['Idle']>): void {
  printNote(
    idle === 'stopped'
      ? `${name}: the service is stopped. To start it, run: ${shoal} service start ${name}`
      : `The job runs on its schedule: see \`${shoal} service runs ${name}\`.`,
  );
}

/** Shows the services one after the other. Returns undefined after Ctrl-C. */
export async function showProgress(
  context: Context,
  query: ProgressQuery,
  { quiet }: WaitFlags,
  observe?: (progress: Progress) => void,
): Promise<Progress | undefined> {
  const screens = new Map<string, Screen>();
  const finished = new Set<string>();
  const onProgress = (progress: Progress) => {
    observe?.(progress);
    const { State, Services } = progress;
    for (const service of Services.filter(({ ID }) => !finished.has(ID))) {
      if (!quiet && query.stack && !screens.has(service.ID)) printNote(service.Name);
      const screen = screens.get(service.ID) ?? new Screen(process.stderr);
      screens.set(service.ID, screen);
      // The last service stays on the screen until the managers have ended the wait.
      const isOver = service.State === 'ready' && (State === 'ready' || service !== Services.at(-1));
      if (!isOver) return quiet ? undefined : screen.draw(service);
      finished.add(service.ID);
      if (service.Idle) noteIdle(service.Name, service.Idle);
      else if (!quiet) screen.drawEnd(service);
    }
  };
  const interrupt = new AbortController();
  const onInterrupt = () => interrupt.abort();
  process.once('SIGINT', onInterrupt);
  try {
    return await waitFor(context, query, { onProgress, signal: interrupt.signal });
  } finally {
    process.off('SIGINT', onInterrupt);
  }
}
