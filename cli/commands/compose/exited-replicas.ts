/** Starts stopped services and exited replicas. A forced update would replace their containers. */

import { ignoring } from '../../../proto/runtime/errors.ts';
import type { Context } from '../../client/command-context.ts';
import type { Project } from '../../compose/project/project.ts';
import { print, printNote } from '../../output/output.ts';
import type { ListedTask } from '../../output/task-table.ts';
import { fetchProgress } from '../progress/wait.ts';
import { servicePath } from '../service/service-edit.ts';
import { startService } from '../service/stop-start.ts';
import { hasExited, needsNewRun, type StackState, stopOrder, withStopped } from './stack-state.ts';

interface ExitedReplica {
  readonly name: string;
  readonly task: ListedTask;
}

/** Dependencies come first, here and below, because one that has completed would otherwise count as started. */
function exitedReplicas({ services }: StackState, selected: readonly string[]): ExitedReplica[] {
  return stopOrder(services)
    .reverse()
    .flat()
    .filter((state) => selected.includes(state.name) && !state.service.IsStopped && !needsNewRun(state))
    .flatMap(({ service, progress, tasks }) => {
      const current = new Set(progress.Replicas.map(({ TaskID }) => TaskID));
      return tasks
        .filter((task) => current.has(task.ID) && hasExited(task))
        .map((task) => ({ name: `${service.Spec.Name}.${task.Slot ?? task.NodeID}`, task }));
    });
}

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

/**
 * Call this before the deploy. A dependency that has exited counts as started, so its dependents would not wait for its next start. They do wait for
 * a stopped one. Returns the stack for `startExited`.
 */
export async function holdExited(
  context: Context,
  before: StackState,
  { services }: Project,
  selected: readonly string[],
): Promise<StackState> {
  const needed = selected.flatMap((name) => Object.keys(services[name]?.depends_on ?? {}));
  const held = before.services.filter((state) => {
    const { Exited, Total } = state.progress;
    const isDue = selected.includes(state.name) && needed.includes(state.name) && !needsNewRun(state);
    return isDue && Exited > 0 && Exited === Total && !state.service.IsStopped;
  });
  for (const { service } of held) await context.client().post(`${servicePath(service.ID)}/stop`);
  return withStopped(before, held);
}

/** Call this after the deploy, which may have replaced or removed the exited replicas. */
export async function startExited(
  context: Context,
  before: StackState,
  selected: readonly string[],
  say = print,
): Promise<void> {
  for (const name of stoppedServices(before, selected)) {
    say(`Starting service ${name}`);
    await startService(context, name);
  }
  const exited = exitedReplicas(before, selected);
  if (exited.length === 0) return;
  const { Services } = await fetchProgress(context, { stack: before.name });
  const current = new Set(Services.flatMap(({ Replicas }) => Replicas.map(({ TaskID }) => TaskID)));
  for (const { name, task } of exited.filter(({ task }) => current.has(task.ID))) {
    say(`Starting ${name} again`);
    // The task may have been removed meanwhile.
    await context.client().post(`/tasks/${task.ID}/restart`).catch(ignoring('not-found'));
  }
}
