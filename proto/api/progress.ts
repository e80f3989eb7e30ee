/** The request and the response of /swarm/progress: how far services are on their way to a goal, as the managers judge it. */
import type { DeploymentOutcome } from '../objects/stack.ts';
import type { TaskState } from '../objects/task-state.ts';
import type { Remedy } from './problems.ts';

export const progressPath = '/swarm/progress';

/**
 * What a client waits for:
 *
 * - `started`: each replica's container has started, as for `compose up -d`.
 * - `healthy`: each replica runs or has completed, and no update is in progress, as for `compose up --wait` and `stack deploy`.
 * - `converged`: the same, but with Docker's patience for a single service, which may be restarted for ever.
 * - `restarted`: the replicas that an operation on volumes has stopped run again, or can't start by themselves.
 * - `exited`: each replica has ended.
 * - `outcome`: the deployment is good or has failed. For a rollback, it is enough that its services run.
 */
export const goals = ['started', 'healthy', 'converged', 'restarted', 'exited', 'outcome'] as const;
export type Goal = (typeof goals)[number];

export interface ProgressQuery {
  readonly stack?: string | undefined;
  /** With `stack`, names within the stack, and all its services by default. Otherwise IDs, where `ID/3` means only that slot. */
  readonly services?: readonly string[] | undefined;
  /** The stack's services that must become healthy or complete, whatever the goal is. */
  readonly awaited?: readonly string[] | undefined;
  /** Without a goal, services are judged as for `healthy`, and a stream never ends. */
  readonly goal?: Goal | undefined;
  /** The number of the deployment. By default, it is the stack's current one. */
  readonly deployment?: number | undefined;
  /** The `At` of an earlier response. Tasks that ended before that time don't count. */
  readonly since?: string | undefined;
}

export type ProgressState = 'waiting' | 'ready' | 'failed';

export type FaultKind =
  | 'stopped'
  | 'unhealthy'
  | 'update-paused'
  | 'update-failed'
  | 'rolled-back'
  | 'gave-up'
  | 'stays-down'
  | 'cannot-start'
  | 'hook-failed'
  | 'exited'
  | 'keeps-exiting'
  | 'closed-port'
  | 'closed-auth-port'
  | 'unreachable'
  | 'blocked';

export interface Progress {
  /** The manager's time, in RFC 3339. */
  readonly At: string;
  /** Whether the wait is over. */
  readonly State: ProgressState;
  readonly Services: readonly ServiceProgress[];
  readonly Deployment?: DeploymentProgress | undefined;
}

export interface DeploymentProgress {
  readonly Number: number;
  readonly Outcome: DeploymentOutcome;
  /** Set for the goal `outcome` while all services run, but not yet for long enough. */
  readonly IsReady?: boolean | undefined;
  /** If the deployment is a rollback, the number of the deployment to which it returns. */
  readonly ReturnsTo?: number | undefined;
}

export interface ServiceProgress {
  readonly ID: string;
  readonly Name: string;
  /** The service's name in the files, if the query names a stack. */
  readonly NameInStack?: string | undefined;
  readonly State: ProgressState;
  /** Why nobody waits for the service. */
  readonly Idle?: 'stopped' | 'scheduled' | undefined;
  /** What has gone wrong. While the state is `waiting`, the service may still recover. */
  readonly Fault?: FaultKind | undefined;
  /** Describes the fault, or what the service waits for. */
  readonly Reason?: string | undefined;
  readonly Advice: readonly Remedy[];
  /** The task whose log may show the cause of the fault. */
  readonly TaskID?: string | undefined;
  /** What a failing health check has printed. `Reason` doesn't have it. */
  readonly Output?: string | undefined;
  /** How many replicas have reached the goal, how many have ended, and how many there should be. */
  readonly Done: number;
  readonly Exited: number;
  readonly Total: number;
  readonly IsJob: boolean;
  readonly IsRollingBack: boolean;
  /** A stream leaves out the replicas of a large service. */
  readonly Replicas: readonly ReplicaProgress[];
}

export interface ReplicaProgress {
  /** Such as `1/3`, or a node's name for a global service. */
  readonly Name: string;
  /** The replica's current task, if that has the service's present spec. */
  readonly TaskID?: string | undefined;
  readonly State?: TaskState | undefined;
  readonly IsDone: boolean;
  readonly Reason?: string | undefined;
}

/** Says whether the goal `outcome` is reached. */
export function stateOfDeployment(deployment: DeploymentProgress | undefined): ProgressState {
  if (deployment?.Outcome.State !== 'pending')
    return deployment?.Outcome.State === 'good' ? 'ready' : 'failed';
  return deployment.IsReady && deployment.ReturnsTo !== undefined ? 'ready' : 'waiting';
}

/** Returns the query parameters for `progressPath`. */
export function progressParameters(query: ProgressQuery, { follow = false } = {}): Record<string, string> {
  const given = Object.entries({ ...query, follow }).filter(([, value]) => value !== undefined);
  return Object.fromEntries(given.map(([name, value]) => [name, String(value)]));
}
