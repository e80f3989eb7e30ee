/** A task as it is stored, with its status and history. */

import type { NetworkId, NodeId, RevisionId, ServiceId, TaskId } from './ids.ts';
import type { Meta, Version } from './meta.ts';
import type { GenericResource, Labels, PortConfig } from './service-spec.ts';
import type { DesiredState, TaskState } from './task-state.ts';

export interface TaskStatus {
  Timestamp: string;
  State: TaskState;
  Message: string;
  /** Why the task waits, was rejected or failed, in words. */
  Err?: string;
  /**
   * The Timestamp of the status in which the scheduler found that only the replaced task is in the way. Other writers
   * copy the field but change Timestamp, so it does not apply to their statuses. The API does not return it.
   */
  BlockedAt?: string;
  ContainerStatus?: { ContainerID: string; PID: number; ExitCode: number };
  PortStatus?: { Ports?: PortConfig[] };
  /**
   * The digests that its container's image has in registries. Only Shoal's agents report them, and only for an image
   * that is named without a digest. The API does not return them.
   */
  ImageDigests?: string[];
  /** Why the task uses its node's copy of the image, which may be outdated. The API returns it as Err while the task runs. */
  PullWarning?: string;
}

export interface NetworkAttachment {
  NetworkID: NetworkId;
  /** In CIDR form, e.g. 10.50.0.10/24. */
  Addresses: string[];
  Aliases?: string[];
}

/** An event in a task's history: a new state or a new desired state. */
export interface TaskMoment {
  /** ms since the epoch. */
  At: number;
  State: TaskState;
  Desired: DesiredState;
  /** The node that it was assigned to. */
  NodeID?: NodeId;
  /** Why, in words. */
  Text?: string;
}

/** Tasks of a slot that ended by themselves, one after the other; times in ms since the epoch. */
export interface Failures {
  Count: number;
  /** When the first one ended. */
  Since: number;
  Last: { ID: TaskId; State: TaskState; RanMs: number; Text: string };
}

export interface Task extends Meta<TaskId> {
  ServiceID: ServiceId;
  RevisionID: RevisionId;
  /** From 1, for replicated services; absent for global ones, whose slot is their node. */
  Slot?: number;
  /** Absent until assigned; global tasks have it from the start. */
  NodeID?: NodeId;
  Labels: Labels;
  Status: TaskStatus;
  DesiredState: DesiredState;
  NetworksAttachments?: NetworkAttachment[];
  AssignedGenericResources?: GenericResource[];
  /** For a job's task: the service's JobStatus.JobIteration it belongs to. */
  JobIteration?: Version;
  Private: {
    /** The earliest start (restart delay); ms since the epoch. */
    StartAt?: number;
    /** The node on which the slot last used its volumes. Unless they have a record, the task runs there or waits. */
    Home?: NodeId;
    /** The node on which the slot last wrote to a bind mount. The task runs there if it can. */
    PreferredNode?: NodeId;
    /** The task of the same slot that this one replaces. */
    Replaces?: TaskId;
    /**
     * The task of the same slot that keeps running until this one is prepared (stop-first) and is stopped
     * only then. Until this one is started, it only uses the resources that the other task has on its node.
     */
    TakesOver?: TaskId;
    /** Why it replaces that task: it ended, its node was lost, it had another revision, or it is moved. */
    Cause?: 'failure' | 'node' | 'update' | 'move';
    /** Since when its slot has had no running task, if that was so when it was created; ms since the epoch. */
    EmptySince?: number;
    /** The failures that led to this task. */
    Failures?: Failures;
    /**
     * Why it must leave its node although it runs there; `isUnreachable`: nothing can confirm that it has.
     * `isForVolume`: the user has moved or replaced its volume, and expects the service to run again afterwards.
     * `isPreemption`: it waits for its dependencies, and a task that can start needs its resources.
     */
    Eviction?: { Reason: string; isUnreachable?: true; isForVolume?: true; isPreemption?: true };
    /** It replaces a preempted task, and gets a node only when its dependencies are met. */
    IsDeferred?: true;
    /** Its slot had no task on a node when the update created it, so the update does not wait until it has a node. */
    WasSlotWaiting?: true;
    /** The update has stopped it because it had no suitable node, and tries its slot again later. */
    IsWithdrawn?: true;
    /** Why it is moved to another node; its replacement is started first, while it still runs. */
    Move?: { Reason: string };
    /** It has ended, and a user has asked for another task in its slot, whatever the restart policy says. */
    IsRestartRequested?: true;
    /** When this task's Status first reached running; ms since the epoch. Kept by the store. */
    RunningSince?: number;
    /** When this task's Status first was terminal; ms since the epoch. Kept by the store. */
    EndedAt?: number;
    /** When its DesiredState first went beyond running; ms since the epoch. Kept by the store. */
    RetiredAt?: number;
    /** Its history, the oldest event first, at most 24. Kept by the store. */
    History?: TaskMoment[];
  };
}
