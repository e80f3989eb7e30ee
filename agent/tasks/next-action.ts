/**
 * Decides the next action for a task. Pure. In: the task's status, its desired state, and the container's last state. The caller asks again after each
 * action until the result is `rest`. No state is kept, so a daemon that was killed continues where it stopped.
 */
import { isTerminal, type TaskState, taskStateRank } from '../../proto/objects/task-state.ts';
import { assertNever } from '../../proto/runtime/errors.ts';
import { quotedOutput } from '../../proto/syntax/program-output.ts';
import { type ContainerState, killedExitCode } from '../engine/engine.ts';
import type { AgentStatus, Desired, Exit } from '../message-conversion.ts';

/** `unknown` means that the engine does not answer. `absent` means that it has no container for this task. */
export type ContainerView = ContainerState | 'absent' | 'unknown';

/**
 * The managers' desired state, or one of two local states. `gone` means that the task is no longer assigned to this node.
 * `isolated` means that the managers have been unreachable for so long that they may start the task elsewhere.
 */
export type DesiredTask = Desired | 'gone' | 'isolated';

export type Action =
  /** Nothing to do until something changes. */
  | { readonly kind: 'rest' }
  /** Set the task's status to these values. */
  | {
      readonly kind: 'advance';
      readonly state: TaskState;
      readonly message: string;
      readonly err?: string;
      readonly isCleanExit?: true;
      readonly isInterrupted?: true;
    }
  /** Go back to `starting`, and start the exited container again. */
  | { readonly kind: 'restart'; readonly exit: Omit<Exit, 'ranMs'> }
  /** Go back to `starting`, which takes the running container out of the traffic. */
  | { readonly kind: 'withdraw' }
  /** Stop a guest, because its sidecar has stopped or is about to. */
  | { readonly kind: 'leave-network' }
  /** Report that a guest waits for its sidecar, and rest. */
  | { readonly kind: 'wait-for-network' }
  /** Pull the image, and create the networks, files and container. The task is then ready. */
  | { readonly kind: 'prepare' }
  | { readonly kind: 'start' }
  /** Send the stop signal, and wait up to the grace period. */
  | { readonly kind: 'stop' }
  /** Remove the container. */
  | { readonly kind: 'remove' }
  /** The container has been removed, so release the task's networks and files, and delete its state. */
  | { readonly kind: 'forget' };

const rest: Action = { kind: 'rest' };

/**
 * Returns the next action for a task. The status messages are the same as in Docker's swarm mode. `isOfProject` selects Compose's rule, under which a
 * container that has never been healthy keeps running: it may be a database that skips its first import if it is started a second time.
 */
export function nextAction(
  status: AgentStatus,
  desired: DesiredTask,
  found: ContainerView,
  isOfProject = false,
): Action {
  const isKept =
    isOfProject && status.state === 'starting' && typeof found === 'object' && found.health === 'unhealthy';
  const container: ContainerView = isKept ? { ...found, health: 'starting' } : found;
  switch (desired) {
    case 'gone':
      return towardsGone(container);
    case 'shutdown':
      return towardsShutdown(status, container);
    case 'isolated':
      return towardsShutdown(status, container, isolatedReason);
    case 'ready':
    case 'running':
      return isTerminal(status.state) ? stopLeftover(container) : towardsRunning(status, desired, container);
    default:
      return assertNever(desired);
  }
}

function towardsGone(container: ContainerView): Action {
  if (container === 'unknown') return rest;
  if (container === 'absent') return { kind: 'forget' };
  return container.phase === 'running' ? { kind: 'stop' } : { kind: 'remove' };
}

const isolatedReason =
  'the node lost contact with the managers, so the task was stopped to prevent a duplicate (shoal.partition.stop-on-isolation)';

function towardsShutdown(status: AgentStatus, container: ContainerView, err?: string): Action {
  if (isTerminal(status.state)) return stopLeftover(container);
  if (container === 'unknown') return rest;
  if (container !== 'absent' && container.phase === 'running') return { kind: 'stop' };
  return { kind: 'advance', state: 'shutdown', message: 'shutdown', ...(err === undefined ? {} : { err }) };
}

/** A task that has ended must not have a running container. */
function stopLeftover(container: ContainerView): Action {
  const runs = typeof container === 'object' && container.phase === 'running';
  return runs ? { kind: 'stop' } : rest;
}

function towardsRunning(status: AgentStatus, desired: 'ready' | 'running', container: ContainerView): Action {
  const { state } = status;
  if (taskStateRank[state] < taskStateRank.accepted) {
    return { kind: 'advance', state: 'accepted', message: 'accepted' };
  }
  switch (state) {
    case 'accepted':
      return { kind: 'advance', state: 'preparing', message: 'preparing' };
    case 'preparing':
      if (container === 'absent') return { kind: 'prepare' };
      // The daemon was killed while it created this container, so the container may lack a network or a file.
      return container === 'unknown' ? rest : { kind: 'remove' };
    case 'ready':
      if (container === 'absent') return { kind: 'prepare' };
      return desired === 'ready' ? rest : { kind: 'advance', state: 'starting', message: 'starting' };
    case 'starting':
    case 'running':
      if (typeof container !== 'object') return container === 'unknown' ? rest : containerRemoved(status);
      return state === 'starting' ? whileStarting(container) : whileRunning(container);
    default:
      return rest;
  }
}

function whileStarting(container: ContainerState): Action {
  if (container.phase === 'created') return { kind: 'start' };
  if (container.phase !== 'running') return ended(container);
  if (container.health === 'starting' || container.health === 'paused') return rest;
  if (container.health === 'unhealthy') return { kind: 'stop' };
  return { kind: 'advance', state: 'running', message: 'started' };
}

function whileRunning(container: ContainerState): Action {
  // Treat this exit as a failure. A server exits with 0 when its engine or host shuts down, but the on-failure restart policy must still replace it.
  if (container.health === 'ended' && container.exitCode === 0 && !container.endedWithEngine) {
    const err = 'task: exit (0): its container was stopped, or its program exited';
    return { kind: 'advance', state: 'failed', message: 'started', err, isCleanExit: true };
  }
  if (container.phase !== 'running') return ended(container);
  return container.health === 'unhealthy' ? { kind: 'stop' } : rest;
}

function containerRemoved(status: AgentStatus): Action {
  const err = `No such container: ${status.container?.id ?? 'it was removed from the engine'}`;
  return { kind: 'advance', state: 'failed', message: status.message, err };
}

/** Returns the action for a container that exited by itself, or was stopped because its health check failed. */
function ended(container: ContainerState): Action {
  const isUnhealthy = container.health === 'unhealthy';
  // Ignore `oomKilled` here. The engine also sets it when the kernel kills a child process, and the main process may survive that.
  if (container.exitCode === 0 && !isUnhealthy && !container.endedWithEngine) {
    return { kind: 'advance', state: 'complete', message: 'finished' };
  }
  const failure = { kind: 'advance', state: 'failed', message: 'started', err: reasonOf(container) } as const;
  return container.endedWithEngine ? { ...failure, isInterrupted: true } : failure;
}

export const nodeKillReason =
  'OOM: the node ran out of memory, and the kernel killed a process of the container';

/** The engine's flag alone is not enough: it outlasts a kill that the container has survived, and with cgroup v1 the victim's neighbours get it too. */
export function hasEndedForMemory(
  container: ContainerState,
  { processKilledAtMs = 0 }: AgentStatus,
): boolean {
  const { phase, exitCode, oomKilled, memoryKillAtMs = 0 } = container;
  return (
    phase !== 'running' && (memoryKillAtMs > processKilledAtMs || (oomKilled && exitCode === killedExitCode))
  );
}

/** Returns Docker's error message for a failed container, with the reason if there is one. */
function reasonOf(container: ContainerState): string {
  const reasons: string[] = [];
  if (container.isKilledByNode) reasons.push(nodeKillReason);
  else if (container.oomKilled) reasons.push('OOM: the container ran out of memory');
  if (container.health === 'unhealthy') reasons.push(unhealthyReason(container));
  if (container.error !== '') reasons.push(container.error);
  if (container.endedWithEngine) reasons.push('the container engine or its host was stopped');
  const exit = container.exitCode === 0 ? 'exit' : 'non-zero exit';
  return [`task: ${exit} (${container.exitCode})`, ...reasons].join(': ');
}

export function unhealthyReason({ healthOutput }: ContainerState): string {
  return `unhealthy container${quotedOutput(healthOutput)}`;
}
