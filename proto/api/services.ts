/** Responses about services and tasks that are not part of Docker's API. */

import type { FailureReport } from '../objects/failure.ts';
import type { ContainerSpec, CronRun } from '../objects/objects.ts';
import type { DescribedUpdate, FieldChange } from '../objects/service.ts';
import type { DeployBackup, DeploymentOutcome, DeployOrigin } from '../objects/stack.ts';
import type { Problem } from './problems.ts';
import type { ListedRoute } from './routes.ts';

/** One change of a service, or one deployment of a stack. Responses list the newest first. */
export interface HistoryEntry {
  /** The number of the revision or deployment. It is 0 for a deployment that is inferred from the histories of the stack's services. */
  readonly Number: number;
  readonly At: string;
  readonly By: string;
  readonly What: string;
  /** The structured form of `What`. Absent if the change was recorded only as text. */
  readonly Updates?: readonly DescribedUpdate[] | undefined;
  /** Whether a rollback to this entry is possible. */
  readonly IsKept: boolean;
  /** The following fields belong to a stack's deployments. */
  readonly Outcome?: DeploymentOutcome | undefined;
  /** Whether all services of a pending deployment run. */
  readonly IsReady?: true | undefined;
  readonly ReturnsTo?: number | undefined;
  readonly SameAs?: number | undefined;
  readonly Origin?: DeployOrigin | undefined;
  readonly Backups?: readonly DeployBackup[] | undefined;
}

/** The history of a task, and the reason for its present state. */
export interface TaskWhy {
  readonly ID: string;
  /** The task's name, such as `web.1`, or `web.NODEID` for a global service. */
  readonly Name: string;
  readonly Node: string;
  readonly State: string;
  readonly DesiredState: string;
  /** Why the task is in its current state. Empty when the task runs as desired. */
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
  /** Why the whole service waits (for its update or its dependencies), and which of its requirements nodes can't meet. */
  readonly Reasons: readonly string[];
  /** The service's entries in the list of problems. */
  readonly Problems: readonly Problem[];
  /** Absent when the service has no routes. */
  readonly Routes?: readonly ListedRoute[];
  readonly Tasks: readonly TaskWhy[];
  /** The failures that the service keeps, oldest first. Absent from managers of the previous release. */
  readonly Failures?: readonly FailureReport[];
}

/** The preview of one task: the node it would be placed on, or why there is none. */
export interface TaskPreview {
  /** The task's name, such as `web.1`, or `web.HOST` for a global service. */
  readonly Task: string;
  /** The node on which the task would be placed. Empty when no node is suitable. */
  readonly Node: string;
  /** Why no node is suitable. Empty when the task has a node. */
  readonly Reason: string;
  /** The node of the task that this one replaces. */
  readonly From?: string;
  /** The volumes, or the pinned slot, that determine the task's node. */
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
export interface PlannedService extends ServicePreview {
  readonly Differences: readonly string[];
  /** The same differences in structured form. */
  readonly Changes: readonly FieldChange[];
}

export interface Plan {
  /** Identifies the plan's content, except for the nodes. Nodes are chosen only when the tasks are placed. */
  readonly Version: string;
  readonly Services: readonly PlannedService[];
}

/** The plan of a rollback or removal. */
export interface RemovalPlan extends Plan {
  /** Describes what is deleted besides the listed objects. The previous release doesn't send it. */
  readonly Losses?: readonly string[];
  /** The named volumes of the services or the stack that are removed. Their data stays. */
  readonly KeptVolumes: readonly { readonly Name: string; readonly Node?: string }[];
}

export interface RunsAnswer {
  Schedule: string;
  Timezone: string;
  Overlap: string;
  IsStopped?: true;
  /** Absent while the job is stopped. */
  NextAt?: string;
  Runs: Run[];
}

export interface Run {
  ScheduledAt: string;
  StartedAt?: string;
  EndedAt?: string;
  Iteration?: number;
  /** The run's last failed task, or its last task if none failed. Absent when the run's tasks have been deleted. */
  TaskID?: string;
  Outcome: CronRun['Outcome'];
  /** Why the run has failed or was skipped, if that is known. */
  Reason?: string;
}

/** The plan for moving or restoring a volume, or for removing an object other than a service or stack. */
export interface ActionPlan {
  /** With `?planVersion=`, the action is refused unless its plan still has this version. */
  readonly Version: string;
  /** What the action does, as sentences. */
  readonly Effects: readonly string[];
  /** Why the action would be refused at present. */
  readonly Refusal?: string;
}

/** How a one-off container differs from its service. The fields have the same meaning as in a ContainerSpec. `Env` is added to the service's. */
export type OneOffOverrides = Pick<
  ContainerSpec,
  'Command' | 'Args' | 'Env' | 'User' | 'Dir' | 'TTY' | 'OpenStdin'
>;

/** The job of a one-off container is removed this long after its lease was last renewed. */
export const oneOffLeaseMs = 30_000;

/** The response to POST /tasks/{id}/attach. */
export interface AttachSession {
  readonly Id: string;
  /** Set if the session carries a ResumableStream: how long the cluster waits for a daemon that restarts. */
  readonly GraceMs?: number;
}
