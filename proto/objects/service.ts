/** A service as it is stored, with its revisions and the state of its update, schedule and autoscaling. */
import type { NetworkId, RevisionId, ServiceId } from './ids.ts';
import type { Meta, Version } from './meta.ts';
import type { EndpointSpec, PortConfig, ServiceSpec } from './service-spec.ts';

export type UpdateState =
  | 'updating'
  | 'paused'
  | 'completed'
  | 'rollback_started'
  | 'rollback_paused'
  | 'rollback_completed';

export interface UpdateStatus {
  State: UpdateState;
  StartedAt?: string;
  CompletedAt?: string;
  Message: string;
}

export interface Service extends Meta<ServiceId> {
  Spec: ServiceSpec;
  PreviousSpec?: ServiceSpec;
  Endpoint: {
    Spec: EndpointSpec;
    Ports?: PortConfig[];
    VirtualIPs?: { NetworkID: NetworkId; Addr: string }[];
  };
  UpdateStatus?: UpdateStatus;
  JobStatus?: { JobIteration: Version; LastExecution?: string };
  Private: {
    /** The revision that tasks should have. */
    RevisionID: RevisionId;
    /** The previous revision, to which a rollback returns. */
    PreviousRevisionID?: RevisionId;
    /** Who changed it, when and how, the oldest first, at most 20. */
    History?: ServiceChangeRecord[];
    /** For a job with a schedule. */
    Cron?: CronState;
    /** For an autoscaled service. */
    Autoscale?: AutoscaleState;
  };
}

/** A change of a service, with its new revision. */
export interface ServiceChangeRecord {
  /** The revision's number. */
  Number: number;
  RevisionID: RevisionId;
  At: string;
  /** A client's certificate, a node's local socket, or the managers. */
  By: string;
  What: string;
}

/** The state of a service's autoscaling; times in ms since the epoch. */
export interface AutoscaleState {
  /** The recommended numbers of tasks, each with the time from which it applied; oldest first. */
  Advice: readonly { readonly At: number; readonly Replicas: number }[];
  /** When the number of tasks was last changed. */
  ChangedAt?: number;
  /** The last change, for users. */
  Change?: string;
  /** The number of tasks in the last spec that a user wrote. */
  Asked: number;
  /** The topic of Reason, to distinguish a new reason from the same one with other values. */
  Kind: string;
  /** For users: why the service has this number of tasks. */
  Reason: string;
}

/** The state of a job with a schedule; times in ms since the epoch. */
export interface CronState {
  /** The schedule and time zone for which NextAt was calculated. */
  Schedule: string;
  /** Absent when the schedule has no further time. */
  NextAt?: number;
  /** Oldest first. */
  Runs: CronRun[];
}

export interface CronRun {
  ScheduledAt: number;
  /** Absent for a skipped run; EndedAt is absent for a running one. */
  StartedAt?: number;
  EndedAt?: number;
  /** The run's JobIteration. */
  Iteration?: number;
  Outcome: 'running' | 'complete' | 'failed' | 'replaced' | 'skipped';
}

/** A version of a service's spec. Tasks refer to it instead of copying it. */
export interface ServiceRevision extends Meta<RevisionId> {
  ServiceID: ServiceId;
  /** 1 for the first, then increasing by one. */
  Number: number;
  Spec: ServiceSpec;
}
