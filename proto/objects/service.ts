/** A service as it is stored, with its revisions and the state of its update, schedule and autoscaling. */
import type { NetworkId, RevisionId, ServiceId, TaskId } from './ids.ts';
import type { Meta, Version } from './meta.ts';
import type { EndpointSpec, PortConfig, ServiceSpec } from './service-spec.ts';

export type UpdateState =
  'updating' | 'paused' | 'completed' | 'rollback_started' | 'rollback_paused' | 'rollback_completed';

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
  /** Set while a user has stopped the service. It then has no tasks that run, whatever its spec says. Not part of Docker's API. */
  IsStopped?: true;
  /** Set by `POST /services/ID/next-image`, so that the next `compose up` doesn't keep the running image. Not part of Docker's API. */
  NextImage?: NextImage;
  Private: {
    /** The revision that tasks should have. */
    RevisionID: RevisionId;
    /** The previous revision, to which a rollback returns. */
    PreviousRevisionID?: RevisionId;
    /** Set for good once `shoal` has created, updated or deployed the service. Its tasks then get safer defaults than Swarm's. */
    IsDeployedByShoal?: true;
    /** Set while the service's containers are those of a deploy (manager/model/services/update-style.ts). */
    Careful?: CarefulUpdate;
    /** The `shoal.*` settings that the files of its stack set, or used to set. A deploy keeps all others (manager/stack/flag-settings.ts). */
    FileSettings?: string[];
    /** Who changed the service, when and how. Holds at most 20 records, oldest first. */
    History?: ServiceChangeRecord[];
    /** Set if `shoal` created the service, which then follows the rules of `compose up` for data (manager/model/volumes/rules.ts). */
    KeepsData?: true;
    /** The task whose failure last paused an update or a rollback. */
    PausedBy?: TaskId;
    /** The iteration of a job that counts as complete without running, because a rollback has skipped it. */
    SkippedRun?: number;
    /** The last run of a job that was ended before its tasks were done (manager/model/services/ended-runs.ts). */
    EarlyEnd?: { Iteration: number; Reason: string; At: number };
    /** When the active runs of a job with a time limit began, in ms since the epoch. */
    RunStarts?: { Iteration: number; At: number }[];
    /** Present for a job with a schedule. */
    Cron?: CronState;
    /** Present for an autoscaled service. */
    Autoscale?: AutoscaleState;
  };
}

export interface CarefulUpdate {
  /** These say which fields the file's `update_config` has. The spec can't show that, because it is stored with Swarm's defaults. */
  HasOrder?: true;
  HasFailureAction?: true;
  /** The targets of the published ports that an earlier release has served. A new task must listen on them. */
  ServedPorts?: number[];
}

/** A change of a service, with its new revision. */
export interface ServiceChangeRecord {
  Number: number;
  RevisionID: RevisionId;
  At: string;
  /** Who made the change: a client's certificate, a node's local socket, or the managers. */
  By: string;
  What: string;
  /** `What` in structured form. */
  Update: DescribedUpdate;
  /** Set if only the registry credentials changed. */
  IsCredentialsOnly?: true;
}

export interface DescribedUpdate {
  /** A short description without values, such as `created` or `rollback to 2`. Empty when the list of changes is enough. */
  readonly Summary: string;
  readonly Changes: readonly FieldChange[];
}

/** A field that differs between two specs. It has no values when the user may not see them. */
export interface FieldChange {
  /** The field's path, with a space before the name of a list item: `ContainerSpec.Mounts /data.Source`. */
  readonly Field: string;
  /** The old and new values in the API's units, absent when the field is unset. Very long values become truncated text. */
  readonly From?: unknown;
  readonly To?: unknown;
  /** For a list of independent entries, such as `Env`, `Removed` and `Added` are set instead of `From` and `To`. */
  readonly Removed?: readonly string[];
  readonly Added?: readonly string[];
  /** Set when only the order of a list has changed. */
  readonly IsReordered?: true;
  /** Set when the field often contains passwords, so clients show its values only on request. */
  readonly MayBeSecret?: true;
}

/** The state of a service's autoscaling; times in ms since the epoch. */
export interface AutoscaleState {
  /** The recommended numbers of tasks, each with the time from which it applied; oldest first. */
  Advice: readonly { readonly At: number; readonly Replicas: number }[];
  /** When the number of tasks was last changed. */
  ChangedAt?: number;
  /** A description of the last change, for users. */
  Change?: string;
  /** The replica count that a user last specified. */
  Asked: number;
  /** The category of Reason. It stays the same when only the values in Reason change. */
  Kind: string;
  /** Explains to users why the service has this number of tasks. */
  Reason: string;
}

/** The state of a job with a schedule; times in ms since the epoch. */
export interface CronState {
  /** The schedule and time zone for which NextAt was calculated. */
  Schedule: string;
  /** The time of the next run. Absent when the schedule has no future run. */
  NextAt?: number;
  /** The job's runs, oldest first. */
  Runs: CronRun[];
  /** The runs that were skipped since a run last completed, with the reason for the latest. `Runs` may have forgotten them. */
  Missed?: { Count: number; Since: number; Reason: string };
}

export interface CronRun {
  ScheduledAt: number;
  /** StartedAt is absent for a skipped run. EndedAt is absent while the run is in progress. */
  StartedAt?: number;
  EndedAt?: number;
  /** The run's JobIteration. */
  Iteration?: number;
  Outcome: 'running' | 'complete' | 'failed' | 'replaced' | 'skipped';
  /** Why the run was skipped or ended early. */
  Reason?: string;
  /** Set if a forced update has started the run. */
  IsForced?: true;
}

/** A version of a service's spec. Tasks refer to it instead of copying it. */
export interface ServiceRevision extends Meta<RevisionId> {
  ServiceID: ServiceId;
  /** The revision's number, counted from 1. */
  Number: number;
  Spec: ServiceSpec;
}

/** Whether a rolling update or rollback of the service is in progress. */
export function isRollingOut(service: Service): boolean {
  const state = service.UpdateStatus?.State;
  return state === 'updating' || state === 'rollback_started';
}

/** Whether an update or rollback of the service was paused because of failures. */
export function isPaused(service: Service): boolean {
  const state = service.UpdateStatus?.State;
  return state === 'paused' || state === 'rollback_paused';
}

export type NextImage = 'build' | 'pull';
