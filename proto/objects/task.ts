/** A task as it is stored, with its status and history. */

import type { NetworkId, NodeId, RevisionId, ServiceId, TaskId } from './ids.ts';
import type { Meta, Version } from './meta.ts';
import type { GenericResource, Labels, PortConfig } from './service-spec.ts';
import type { DesiredState, TaskState } from './task-state.ts';

/** The longest list in TaskStatus.Listening. */
export const maxListeningPorts = 16;

export interface TaskStatus {
  Timestamp: string;
  State: TaskState;
  Message: string;
  /** A message that says why the task waits, was rejected or failed. */
  Err?: string;
  /** What the failing health check has printed. It may have a password, so no other object gets a copy. The API appends it to Err. */
  Output?: string;
  /**
   * Set to the status's Timestamp when the scheduler finds that only the task's predecessor blocks it. The field is valid only while it equals
   * Timestamp, because other writers copy it into later statuses. The API does not return it.
   */
  BlockedAt?: string;
  ContainerStatus?: { ContainerID: string; PID: number; ExitCode: number };
  PortStatus?: { Ports?: PortConfig[] };
  /**
   * The registry digests of the container's image. Only Shoal's agents report them, and only for an image that is named without a
   * digest. The API does not return them.
   */
  ImageDigests?: string[];
  /** The paths that the image declares with `VOLUME`, while the node waits for their mounts. The API does not return them. */
  ImageVolumes?: string[];
  /** Why the task uses its node's copy of the image, which may be outdated. The API returns it as Err while the task runs. */
  PullWarning?: string;
  /** Set when the task failed before its program was executed, and so wrote nothing. The API does not return this field. */
  IsStartFailure?: true;
  /** Set while a project's container keeps running although it has failed its health check. */
  IsUnhealthy?: true;
  /** Set when a `post_start` hook has failed. The container keeps running. */
  HasFailedHook?: true;
  /** Set if a rollback has completed a job's task without running it. */
  IsSkipped?: true;
  /** Set if the container has a health check, of its spec or its image. The API does not return it. */
  HasHealthCheck?: true;
  /** Set if the task has failed only because its healthy container exited with 0. The API does not return it. */
  IsCleanExit?: true;
  /** The TCP ports on which a task listens, if it has routes, or published ports in a stack. Absent if its agent doesn't report them. The API does not return them. */
  Listening?: { Ports: number[]; LoopbackPorts: number[] };
  /** When the leader last heard of other ports of the running task, in ms since the epoch. The API does not return it. */
  PortsChangedAt?: number;
  /** The limit of Private.Isolation that the agent has received. The API does not return it. */
  IsolationLimitMs?: number;
  /** Set if the task has failed because its engine or host was stopped. The API does not return it. */
  IsInterrupted?: true;
  /** How often the leader has resumed the ended task (manager/model/services/kept-containers.ts). The API does not return it. */
  Round?: number;
  /** How often the task has gone back to `starting` in this round, after an exit or a failed health check. The API does not return it. */
  Setbacks?: number;
  /** How often the restart policy has started the container again since a user last started it. */
  RestartCount?: number;
  /** The exit before the last of those restarts. The API does not return it. */
  LastExit?: ContainerExit;
  /** The first exit since the container last ran steadily. A node reports only its latest status, which may be several exits later. The API does not return it. */
  FirstExit?: ContainerExit;
  /** Set if the task has failed after a kill for memory. The API does not return it. */
  IsOutOfMemory?: true;
  /** When the running container last survived a kill for memory. The API does not return it. */
  ProcessKilledAt?: string;
  /** The volume that this pending task waits for during a move, restore or other operation. The scheduler sets this field. */
  AwaitedVolume?: string;
}

/** The status with which a task would have ended, had its container not been started again. */
export interface ContainerExit extends Pick<TaskStatus, 'State' | 'Err' | 'IsCleanExit' | 'IsOutOfMemory'> {
  /** How long the task had been running. */
  RanMs: number;
  /** The previous release reports neither this field nor the next. */
  ExitCode?: number;
  /** By the node's clock. */
  EndedAt?: string;
}

export interface NetworkAttachment {
  NetworkID: NetworkId;
  /** The addresses in CIDR form, such as 10.50.0.10/24. */
  Addresses: string[];
  Aliases?: string[];
}

/** An event in a task's history: a new state or a new desired state. */
export interface TaskMoment {
  /** The event's time in ms since the epoch. */
  At: number;
  State: TaskState;
  Desired: DesiredState;
  /** The node that the task was assigned to. */
  NodeID?: NodeId;
  /** The reason for the event, as a message. */
  Text?: string;
  /** The status's Output at that time. */
  Output?: string;
}

/** A series of consecutive runs in one slot that ended on their own. Times are in ms since the epoch. */
export interface Failures {
  Count: number;
  /** When the first of these tasks exited. */
  Since: number;
  Last: { ID: TaskId; State: TaskState; RanMs: number; Text: string };
}

export interface Task extends Meta<TaskId> {
  ServiceID: ServiceId;
  RevisionID: RevisionId;
  /** The slot number of a replicated service's task, from 1. Absent for global services, whose slot is the node. */
  Slot?: number;
  /** Absent until the task is assigned. A global service's task has its node from the start. */
  NodeID?: NodeId;
  Labels: Labels;
  Status: TaskStatus;
  DesiredState: DesiredState;
  NetworksAttachments?: NetworkAttachment[];
  AssignedGenericResources?: GenericResource[];
  /** The service's JobStatus.JobIteration that a job's task belongs to. */
  JobIteration?: Version;
  /** The task's size: about how much memory it uses, or its predecessor used. Absent or 0 if that is unknown or little. The API does not return it. */
  MemoryBytes?: number;
  Private: {
    /** The node on which a predecessor had this task's size. */
    LastNode?: NodeId;
    /** The earliest time at which the task may start after the restart delay, in ms since the epoch. */
    StartAt?: number;
    /** The node on which the slot last used its volumes. If the volumes have no record, the task can run only on this node. */
    Home?: NodeId;
    /** The node on which the slot last wrote to a bind mount or ran before an import, or that has the image of a one-off container. The task runs there if it can. */
    PreferredNode?: NodeId;
    /** The nodes on which earlier tasks of the slot couldn't start or couldn't be reached. They come last for this task. */
    Avoids?: readonly NodeId[];
    /** The host name of a project's replica (manager/model/services/host-name.ts). */
    Hostname?: string;
    /** Set once the task's revision has mounts for the volumes of its image, so that its node no longer waits for them. */
    HasImageVolumes?: true;
    /** The task of the same slot that this one replaces. */
    Replaces?: TaskId;
    /**
     * In a stop-first update, the old task that keeps running until this new task is prepared. Until the new task starts, it needs no resources beyond
     * what the old task has reserved on its node.
     */
    TakesOver?: TaskId;
    /** Why the earlier task is replaced: it exited, its node was lost, it had another revision, or it is being moved. */
    Cause?: 'failure' | 'node' | 'update' | 'move';
    /** When the slot lost its last running task, in ms since the epoch. Set only if the slot had no running task when this task was created. */
    EmptySince?: number;
    /** The failures that led to this task. */
    Failures?: Failures;
    /**
     * Why the running task must leave its node.
     *
     * - `isUnreachable`: nothing can confirm that the task has stopped.
     * - `isForVolume`: the user has moved or replaced its volume, and expects the service to run again afterwards.
     * - `isPreemption`: the task waits for its dependencies, and a task that can start needs its resources.
     * - `isUnprepared`: its node waits for the mounts of the image's volumes, and won't get them.
     */
    Eviction?: {
      Reason: string;
      isUnreachable?: true;
      isForVolume?: true;
      isPreemption?: true;
      isUnprepared?: true;
    };
    /** How long the task may run on an isolated node, although no label says so. `IsLate`: the limit came after the task, so the agent may not know it. */
    Isolation?: { LimitMs: number; IsLate?: true };
    /**
     * What the managers know about a task that must not run twice, while its node is down.
     *
     * - `Doubts`: the nodes that may keep it running. These are absent managers, and its own node while the host answers.
     * - `Since`: when `Doubts` last changed, in ms since the epoch.
     * - `IsOver`: the task has certainly stopped.
     */
    Silence?: { Doubts: readonly NodeId[]; Since: number; IsOver?: true };
    /** Set when the task replaces a preempted task. It gets a node only when its dependencies are met. */
    IsDeferred?: true;
    /** Set if the slot had no assigned task when the update created this task. The update doesn't wait for this task to get a node. */
    WasSlotWaiting?: true;
    /** Set when the update tries the slot again, because no node was suitable for this task or its node couldn't start it. */
    IsWithdrawn?: true;
    /** Why the task is moved to another node. Its replacement starts while this task still runs. `Avoids` is set if the task can't be reached. */
    Move?: { Reason: string; Avoids?: readonly NodeId[] };
    /** Set when a user has asked for the replica to start again, regardless of the restart policy. A task that has not ended is stopped first. */
    IsRestartRequested?: true;
    /** Set on such a task and on its successor if the start doesn't wait for the service's dependencies. */
    SkipsDependencies?: true;
    /** When the leader last resumed the task, in ms since the epoch. */
    ResumedAt?: number;
    /** The container's last exits that a restart has followed, oldest first, with the time of their report. The store maintains this field. */
    Exits?: readonly (ContainerExit & { At: number })[];
    /** Set before `compose kill` ends the container. That end is not a failure, and the restart policy doesn't apply to it. */
    IsKilled?: true;
    /** When the task's Status first reached running since its container's last start, in ms since the epoch. The store maintains this field. */
    RunningSince?: number;
    /** When the task's Status first became terminal, in ms since the epoch. The store maintains this field. */
    EndedAt?: number;
    /** When the task's DesiredState first went beyond running, in ms since the epoch. The store maintains this field. */
    RetiredAt?: number;
    /** The task's history of at most 24 events, oldest first. The store maintains this field. */
    History?: TaskMoment[];
  };
}
