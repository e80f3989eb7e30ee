/** A failure of one of a service's containers. It is stored apart from the task, which is removed after a few more tasks. */

import type { FailureId, RevisionId, ServiceId, TaskId } from './ids.ts';
import type { Meta } from './meta.ts';

/** What users see of a failure. */
export interface FailureReport {
  /** Counts all failures of the service from 1, also those that are not kept. */
  readonly Number: number;
  /** When the container failed, in RFC 3339. */
  readonly At: string;
  readonly TaskID: TaskId;
  readonly Slot?: number | undefined;
  /** The name that the node had then. */
  readonly Node: string;
  /** The number in the service's history. */
  readonly Revision: number;
  /** Absent if the container has survived a kill for memory, or its node doesn't report the code. */
  readonly ExitCode?: number | undefined;
  readonly IsOutOfMemory?: true | undefined;
  /** Set on the first failure of a series, which often has the cause of the later ones. */
  readonly IsFirst?: true | undefined;
  readonly Reason: string;
  /** The last lines of the log, or none if the node didn't send them. They may have a password, so only readers of the log get them. */
  readonly Lines: readonly string[];
}

export interface Failure extends Meta<FailureId>, FailureReport {
  readonly ServiceID: ServiceId;
  readonly RevisionID: RevisionId;
  /** How many of the service's failures up to this one were kills for memory. */
  readonly MemoryKills: number;
  /** What the failing health check has printed. It is as confidential as `Lines`. */
  readonly Output?: string;
}
