/** Converts between SwarmKit's worker protocol and the agent's own types. Pure. */

import type { AssignmentsMessage__Output } from '../proto/generated/docker/swarmkit/v1/AssignmentsMessage.ts';
import type { Config__Output } from '../proto/generated/docker/swarmkit/v1/Config.ts';
import type { Network__Output } from '../proto/generated/docker/swarmkit/v1/Network.ts';
import type { NetworkAttachment__Output } from '../proto/generated/docker/swarmkit/v1/NetworkAttachment.ts';
import type { NodeDescription } from '../proto/generated/docker/swarmkit/v1/NodeDescription.ts';
import type { Secret__Output } from '../proto/generated/docker/swarmkit/v1/Secret.ts';
import type { SessionMessage__Output } from '../proto/generated/docker/swarmkit/v1/SessionMessage.ts';
import type { SubscriptionMessage__Output } from '../proto/generated/docker/swarmkit/v1/SubscriptionMessage.ts';
import type { Task__Output } from '../proto/generated/docker/swarmkit/v1/Task.ts';
import type { TaskStatus, TaskStatus__Output } from '../proto/generated/docker/swarmkit/v1/TaskStatus.ts';
import {
  compareProgress,
  type TaskState,
  taskStateOfWire,
  taskStateRank,
  wireTaskState,
} from '../proto/objects/task-state.ts';
import type { HookKind } from '../proto/options/hooks.ts';
import { mayTunnel } from '../proto/options/shared-network.ts';
import { millisecondsOf, wireTime } from '../proto/rpc/wire-values.ts';
import type { ContainerState, Listening } from './engine/engine.ts';

export type WireTask = Task__Output;
export type WireSecret = Secret__Output;
export type WireConfig = Config__Output;
export type WireNetwork = Network__Output;
export type WireAttachment = NetworkAttachment__Output;
export type WireStatus = TaskStatus;
export type WireAssignments = AssignmentsMessage__Output;
export type WireSessionMessage = SessionMessage__Output;
export type WireSubscription = SubscriptionMessage__Output;
export type WireDescription = NodeDescription;

/** A task's observed status. */
export interface AgentStatus {
  readonly state: TaskState;
  /** Docker's status message for the step, such as "started". */
  readonly message: string;
  /** Why the task is waiting or has failed. Empty when there is no problem. */
  readonly err: string;
  /** Milliseconds since the epoch. */
  readonly atMs: number;
  readonly container?: { readonly id: string; readonly pid: number; readonly exitCode: number };
  readonly ports?: ContainerState['ports'];
  /** The digests of the container's image. Absent when the task's image reference already has a digest. */
  readonly imageDigests?: readonly string[];
  /** The paths that the image declares with `VOLUME`, while the task waits for their mounts. */
  readonly imageVolumes?: readonly string[];
  /** Why the task uses the node's local image, which may be outdated. */
  readonly pullWarning?: string | undefined;
  /** Set when the task failed before its program was executed. */
  readonly isStartFailure?: true;
  /** Set while the container keeps running although it has failed its health check. */
  readonly isUnhealthy?: true;
  readonly hasHealthCheck?: true;
  readonly isCleanExit?: true;
  /** Set when the task has failed because its engine or host was stopped. */
  readonly isInterrupted?: true;
  /** How often the managers have resumed the task. */
  readonly round?: number;
  /** How often the task has gone back to `starting` in this round. */
  readonly setbacks?: number;
  readonly restartCount?: number;
  /** The exit that the last restart has followed. */
  readonly lastExit?: Exit;
  /** The first exit since the container last ran steadily. */
  readonly firstExit?: Exit;
  /** Whether the container has exited after a kill for memory. */
  readonly isOutOfMemory?: boolean;
  /** When the container last survived a kill for memory in this run, in ms since the epoch. */
  readonly processKilledAtMs?: number;
  /** Set while the container's exit is dealt with, and its next start is due. Only the node stores this field. */
  readonly awaitsStart?: true;
  /** Absent once the `post_start` hooks have succeeded. Only the node stores this field. */
  readonly hooks?: HookProgress | undefined;
  /** The run of the sidecar in which a guest's container was last started; empty once it must leave that run. Only the node stores this field. */
  readonly sidecarRun?: string;
  /** Only for a task with routes. */
  readonly listening?: Listening;
  /** How many values `listening` has had. Only the node stores this field. */
  readonly listeningReports?: number;
  /** Only in reports: the default isolation limit that the agent has received for the task. */
  readonly isolationLimitMs?: number;
}

interface HookProgress {
  readonly kind: HookKind;
  /** The index of the first hook that has not finished. */
  readonly next: number;
  /** The engine's id for that hook, once it has started. */
  readonly execId?: string;
  readonly failure?: string;
}

/** The status with which a task would have ended, had its container not been started again. */
export interface Exit extends Pick<AgentStatus, 'state' | 'err' | 'isCleanExit' | 'isOutOfMemory'> {
  /** How long the task had been running. */
  readonly ranMs: number;
  /** Absent in what the previous release has stored, as is `atMs`. */
  readonly exitCode?: number;
  readonly atMs?: number;
}

export function awaitsPostStart({ hooks }: AgentStatus): boolean {
  return hooks?.kind === 'post_start' && hooks.failure === undefined;
}

/** Negative when the status `a` comes before `b`. */
export function compareStatuses(a: AgentStatus, b: AgentStatus): number {
  const progress = ({ state, round, setbacks }: AgentStatus) => ({
    State: state,
    Round: round,
    Setbacks: setbacks,
  });
  return compareProgress(progress(a), progress(b));
}

/** The managers' desired state of a task. `shutdown` stands for all states that stop the task. */
export type Desired = 'ready' | 'running' | 'shutdown';

export function desiredTaskState(task: WireTask): Desired {
  const desired = taskStateRank[taskStateOfWire(task.desired_state)];
  if (desired >= taskStateRank.shutdown) return 'shutdown';
  return desired >= taskStateRank.running ? 'running' : 'ready';
}

export function isTunnel({ service_annotations, spec }: WireTask): boolean {
  return mayTunnel(service_annotations?.labels ?? {}, spec?.container?.capability_add);
}

/** Converts the task status that the managers last stored. */
export function statusOfWire(status: TaskStatus__Output | undefined): AgentStatus {
  const state = taskStateOfWire(status?.state);
  const isResumed = Boolean(status?.round) && taskStateRank[state] < taskStateRank.starting;
  return {
    state,
    message: status?.message ?? '',
    err: status?.err ?? '',
    atMs: millisecondsOf(status?.timestamp),
    ...(status?.container?.container_id && {
      container: {
        id: status.container.container_id,
        pid: status.container.pid ?? 0,
        exitCode: status.container.exit_code ?? 0,
      },
    }),
    ...(status?.image_digests?.length ? { imageDigests: status.image_digests } : {}),
    ...(status?.pull_warning && { pullWarning: status.pull_warning }),
    ...(status?.is_start_failure && { isStartFailure: true }),
    ...(status?.is_unhealthy && { isUnhealthy: true }),
    ...(status?.has_health_check && { hasHealthCheck: true }),
    ...(status?.is_clean_exit && { isCleanExit: true }),
    ...(status?.is_interrupted && { isInterrupted: true }),
    ...(status?.round && { round: status.round }),
    ...(status?.setbacks && { setbacks: status.setbacks }),
    ...(status?.restart_count && { restartCount: status.restart_count }),
    ...(isResumed && { awaitsStart: true }),
    ...(status?.listening && {
      listening: {
        ports: status.listening.ports ?? [],
        loopbackPorts: status.listening.loopback_ports ?? [],
      },
    }),
  };
}

/** The largest number that the message's field holds. */
const longestRunMs = 2 ** 32 - 1;

function exitToWire({
  state,
  err,
  isCleanExit,
  isOutOfMemory,
  ranMs,
  exitCode,
  atMs,
}: Exit): NonNullable<WireStatus['last_exit']> {
  return {
    state: wireTaskState(state),
    err,
    ...(isCleanExit && { is_clean_exit: true }),
    ran_ms: Math.min(Math.round(ranMs), longestRunMs),
    ...(isOutOfMemory && { is_out_of_memory: true }),
    ...(atMs !== undefined && { ended_at: wireTime(atMs), exit_code: exitCode }),
  };
}

export function statusToWire(status: AgentStatus, nodeId: string): WireStatus {
  const wire: WireStatus = {
    timestamp: wireTime(status.atMs),
    state: wireTaskState(status.state),
    message: status.message,
    err: status.err || (status.hooks?.failure ?? ''),
    applied_by: nodeId,
    applied_at: wireTime(status.atMs),
  };
  if (status.container !== undefined) {
    const { id, pid, exitCode } = status.container;
    // Without a process, the container doesn't count as started, so `compose up` and dependent services wait for the hooks.
    wire.container = { container_id: id, pid: awaitsPostStart(status) ? 0 : pid, exit_code: exitCode };
    wire.runtime_status = 'container';
  }
  if (status.imageDigests !== undefined) wire.image_digests = [...status.imageDigests];
  if (status.imageVolumes !== undefined) wire.image_volumes = [...status.imageVolumes];
  if (status.pullWarning !== undefined) wire.pull_warning = status.pullWarning;
  if (status.isStartFailure) wire.is_start_failure = true;
  if (status.isUnhealthy) wire.is_unhealthy = true;
  if (status.hooks?.kind === 'post_start' && status.hooks.failure) wire.has_failed_hook = true;
  if (status.hasHealthCheck) wire.has_health_check = true;
  if (status.isCleanExit) wire.is_clean_exit = true;
  if (status.isInterrupted) wire.is_interrupted = true;
  if (status.round) wire.round = status.round;
  if (status.setbacks) wire.setbacks = status.setbacks;
  if (status.restartCount) wire.restart_count = status.restartCount;
  if (status.lastExit) wire.last_exit = exitToWire(status.lastExit);
  if (status.firstExit) wire.first_exit = exitToWire(status.firstExit);
  if (status.isOutOfMemory && status.state === 'failed') wire.is_out_of_memory = true;
  if (status.processKilledAtMs) wire.process_killed_at = wireTime(status.processKilledAtMs);
  if (status.listening !== undefined) {
    const { ports, loopbackPorts } = status.listening;
    wire.listening = { ports: [...ports], loopback_ports: [...loopbackPorts] };
  }
  if (status.isolationLimitMs) wire.isolation_limit_ms = status.isolationLimitMs;
  if (status.ports !== undefined && status.ports.length > 0) {
    wire.port_status = {
      ports: status.ports.map(({ protocol, targetPort, publishedPort }) => ({
        protocol: protocol === 'udp' ? 'UDP' : protocol === 'sctp' ? 'SCTP' : 'TCP',
        target_port: targetPort,
        published_port: publishedPort,
        publish_mode: 'HOST',
      })),
    };
  }
  return wire;
}
