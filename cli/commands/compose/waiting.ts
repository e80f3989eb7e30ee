/** Waits for the services of a project, and prints each lasting change of their states. */
import type { Progress, ProgressQuery, ServiceProgress } from '../../../proto/api/progress.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import type { Context } from '../../client/command-context.ts';
import { oneLine, printNote } from '../../output/output.ts';
import { failedWait, waitFor } from '../progress/wait.ts';
import type { StackState } from './stack-state.ts';

/** `started` is the goal of `up -d`, and `healthy` the goal of `up --wait`. */
export type ProjectGoal = 'started' | 'healthy';

/** Only a state that lasts this long is printed, so that the brief steps of a normal start produce no output. */
const lastingMs = 1_000;

export interface Waiting extends Pick<ProgressQuery, 'awaited' | 'deployment'> {
  /** The stack before the command changed it. */
  readonly before: StackState;
  readonly selected: readonly string[];
  readonly signal?: AbortSignal;
  readonly observe?: (progress: Progress) => void;
}

/** A timeout of 0 means none. */
export async function waitUntil(
  context: Context,
  goal: ProjectGoal,
  { before, selected, awaited, deployment, signal, observe }: Waiting,
  timeoutSeconds = 0,
): Promise<void> {
  const { clock } = context;
  const startMs = clock.monotonicMs();
  const lines = new Map<string, { text: string; sinceMs: number; isShown: boolean }>();
  const onProgress = (progress: Progress) => {
    observe?.(progress);
    const { State, Services, Deployment } = progress;
    // The services that are ready now are those of the earlier release.
    if (Deployment?.Outcome.State === 'failed' && Deployment.Outcome.IsRolledBack) return;
    const nowMs = clock.monotonicMs();
    for (const service of Services.filter(({ State }) => State !== 'failed')) {
      const text = stateText(service, goal);
      const last = lines.get(service.ID);
      const line = last?.text === text ? last : { text, sinceMs: nowMs, isShown: false };
      const isDue = service.State === 'ready' || nowMs - line.sinceMs >= lastingMs;
      if (isDue && !line.isShown) printNote(oneLine(`${service.NameInStack}: ${text}`));
      lines.set(service.ID, { ...line, isShown: isDue });
    }
    const isLate = State === 'waiting' && timeoutSeconds > 0 && nowMs - startMs >= timeoutSeconds * 1000;
    const waiting = Services.filter(({ State }) => State === 'waiting');
    if (!isLate || waiting.length === 0) return;
    const head = `the services are not ready after ${timeoutSeconds} s, and the deploy continues:`;
    const reasons = waiting.map((service) => `service ${service.NameInStack}: ${stateText(service, goal)}`);
    throw new ShoalError('unavailable', [head, ...reasons].join('\n'));
  };
  const query = { stack: before.name, services: selected, awaited, goal, deployment, since: before.at };
  const end = await waitFor(context, query, { onProgress, signal });
  if (end?.State === 'failed') throw failedWait(end, 'NameInStack');
}

export function stateText(service: ServiceProgress, goal: ProjectGoal): string {
  const { State, Idle, Fault, Reason, Done, Exited, Total, IsJob, Replicas } = service;
  if (Idle) return Idle === 'stopped' ? 'stopped' : 'runs on its schedule';
  if (State === 'ready' && Total > 0 && Exited === Total) return 'exited';
  if (State === 'ready' && goal === 'healthy') return 'running';
  // As with Compose, `up -d` doesn't wait for the health checks of a new project.
  const isStarting = !IsJob && Replicas.some((replica) => replica.State === 'starting');
  if (State === 'ready') return isStarting ? 'started, but not healthy yet' : 'started';
  if (Fault && Reason)
    return Fault === 'closed-port' || Fault === 'closed-auth-port' ? `waiting, because ${Reason}` : Reason;
  const isWatched = !Reason && Replicas.some((replica) => replica.State === 'running' && !replica.IsDone);
  const count = `${Done} of ${Total} ${IsJob ? 'completed' : isWatched ? 'ready' : 'started'}`;
  return Reason ? `${count} (${Reason})` : count;
}
