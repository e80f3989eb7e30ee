/** Starts stopped services, and the exited replicas of a service while its other replicas keep running. A forced update would replace all replicas. */

import { ignoring } from '../../../proto/runtime/errors.ts';
import { poll } from '../../../proto/runtime/runtime.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Context } from '../../client/command-context.ts';
import { print, printNote } from '../../output/output.ts';
import type { ListedTask } from '../../output/task-table.ts';
import { fetchProgress } from '../progress/wait.ts';
import { startService } from '../service/stop-start.ts';
import { hasExited, needsNewRun, type StackState, stopOrder } from './stack-state.ts';

const pollMs = 100;
const patienceMs = 10_000;

interface ExitedReplica {
  readonly service: string;
  readonly name: string;
  readonly task: ListedTask;
}

function exitedReplicas({ services }: StackState, selected: readonly string[]): ExitedReplica[] {
  return services
    .filter((state) => selected.includes(state.name) && !state.service.IsStopped && !needsNewRun(state))
    .flatMap(({ name, service, progress, tasks }) => {
      const current = new Set(progress.Replicas.map(({ TaskID }) => TaskID));
      return tasks
        .filter((task) => current.has(task.ID) && hasExited(task))
        .map((task) => ({ service: name, name: `${service.Spec.Name}.${task.Slot ?? task.NodeID}`, task }));
    });
}

/** Dependencies come first, because one that has completed would otherwise count as started. */
function stoppedServices({ services }: StackState, selected: readonly string[]): string[] {
  return stopOrder(services)
    .reverse()
    .flat()
    .flatMap(({ name, service }) =>
      selected.includes(name) && service.IsStopped ? [service.Spec.Name] : [],
    );
}

export function printExited(before: StackState, selected: readonly string[]): void {
  for (const name of stoppedServices(before, selected)) printNote(`${name} is stopped, and will be started`);
  for (const { name } of exitedReplicas(before, selected))
    printNote(`${name} has exited, and will be started again`);
}

/** Call this after the deploy, which may have replaced or removed the exited replicas. Returns once those replicas have new tasks. */
export async function startExited(
  context: Context,
  before: StackState,
  selected: readonly string[],
  say = print,
): Promise<void> {
  const { clock } = context;
  for (const name of stoppedServices(before, selected)) {
    say(`Starting service ${name}`);
    await startService(context, name);
  }
  const stillExited = async (replicas: readonly ExitedReplica[]) => {
    if (replicas.length === 0) return [];
    const { Services } = await fetchProgress(context, { stack: before.name });
    const ids = new Set(Services.flatMap(({ Replicas }) => Replicas.map(({ TaskID }) => TaskID)));
    return replicas.filter(({ task }) => ids.has(task.ID));
  };
  const replicas = await stillExited(exitedReplicas(before, selected));
  for (const { name, task } of replicas) {
    say(`Starting ${name} again`);
    // The task may have been removed meanwhile.
    await context.client().post(`/tasks/${task.ID}/restart`).catch(ignoring('not-found'));
  }
  const left = await poll(
    { clock, everyMs: pollMs, timeoutMs: patienceMs },
    () => stillExited(replicas),
    (rest) => rest.length === 0,
  );
  for (const { name, service } of left)
    printNote(
      `${name} was not started again. To replace all replicas, run: ${shoal} compose up --force-recreate ${service}`,
    );
}
