/** Responses about services and tasks that are not part of Docker's API. */

import type { CronRun } from '../objects/objects.ts';
import type { ListedRoute } from '../routes/listing.ts';
import type { Problem } from './problems.ts';

/** One change of a service, or one deployment of a stack. Responses list the newest first. */
export interface HistoryEntry {
  /** The number of the revision or deployment; 0 when only the stack's services have a record of it. */
  readonly Number: number;
  readonly At: string;
  readonly By: string;
  readonly What: string;
  /** Whether a rollback to it is possible. */
  readonly IsKept: boolean;
}

/** The history of a task, and the reason for its present state. */
export interface TaskWhy {
  readonly ID: string;
  /** `web.1`, or `web.NODEID` for a global service. */
  readonly Name: string;
  readonly Node: string;
  readonly State: string;
  readonly DesiredState: string;
  /** Empty for a task that runs as desired. */
  readonly Reason: string;
  readonly Timeline: readonly {
    readonly At: string;
    readonly State: string;
    readonly DesiredState: string;
    readonly Node?: string;
    readonly Text: string;
  }[];
}

export interface ServiceWhy {
  readonly ID: string;
  readonly Name: string;
  /**
   * What the service as a whole waits for (its update's message, dependencies), and what nodes are not able to do for
   * it.
   */
  readonly Reasons: readonly string[];
  /** Its entries in the list of problems. Daemons of 0.2.0 don't send them. */
  readonly Problems?: readonly Problem[];
  /** Absent without routes. */
  readonly Routes?: readonly ListedRoute[];
  readonly Tasks: readonly TaskWhy[];
}

/** The preview of one task: the node it would be placed on, or why there is none. */
export interface TaskPreview {
  /** `web.1`, or `web.HOST` for a global service. */
  readonly Task: string;
  /** Empty when no node is suitable. */
  readonly Node: string;
  /** Why no node is suitable; else empty. */
  readonly Reason: string;
  /** The node of the task that this one replaces. */
  readonly From?: string;
  /** The volumes, or the pinned slot, that decide on its node. */
  readonly Volumes?: readonly string[];
}

/** What changes would do to one service's tasks. */
export interface ServicePreview {
  readonly Name: string;
  readonly Action: 'create' | 'update' | 'remove';
  readonly Replaced: readonly TaskPreview[];
  readonly Started: readonly TaskPreview[];
  readonly Stopped: number;
  readonly Untouched: number;
}

/** A service that changes, with the differences between its specs. */
export type PlannedService = ServicePreview & { readonly Differences: readonly string[] };

export interface Plan {
  /** Identifies everything in the plan except the nodes, which are decided only when tasks are placed. */
  readonly Version: string;
  readonly Services: readonly PlannedService[];
}

/** The plan of a rollback or removal. */
export interface RemovalPlan extends Plan {
  /** The named volumes of the services that are removed. Their data stays. */
  readonly KeptVolumes: readonly { readonly Name: string; readonly Node?: string }[];
}

export interface RunsAnswer {
  Schedule: string;
  Timezone: string;
  Overlap: string;
  NextAt?: string;
  Runs: Run[];
}

export interface Run {
  ScheduledAt: string;
  StartedAt?: string;
  EndedAt?: string;
  Iteration?: number;
  /** The run's last failed task, else its last task; absent when its tasks are no longer kept. */
  TaskID?: string;
  Outcome: CronRun['Outcome'];
}

/** The plan for removing another object than a service or stack, or for moving or restoring a volume. */
export interface ActionPlan {
  /** With `?planVersion=`, the action is refused unless its plan still has this version. */
  readonly Version: string;
  /** What the action does, as sentences. */
  readonly Effects: readonly string[];
  /** Why the action would be refused at present. */
  readonly Refusal?: string;
}
