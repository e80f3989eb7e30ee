/** A stack's deployments as they are stored, with their outcomes. */
import type { RevisionId, TaskId } from './ids.ts';

/** Only the time and the source are known of every stored deployment. */
export interface StackDeployment {
  DeployedAt: string;
  Source: string;
  /** The deployment's number, from 1. */
  Number?: number;
  By?: string;
  What?: string;
  /** A rollback has the origin of the deployment to which it returns. */
  Origin?: DeployOrigin;
  /** The revisions of the stack's services after the deployment. */
  Revisions?: RevisionId[];
  /** Their revisions just before the deployment, if those differ from the previous deployment's, as after `service update`. */
  Before?: RevisionId[];
  Outcome?: DeploymentOutcome;
  /** The revisions that decide the outcome: those that are new, or that no good deployment had. */
  Watched?: RevisionId[];
  /** Whether the managers roll the whole stack back if this deployment fails, as `--rollback-on-failure` asks. */
  RollsBack?: true;
  /** Whether they take back only this deployment's changes, and spare services that may have converted their data. */
  RollsBackByDefault?: true;
  /** If this deployment is such a rollback, the revisions that it has spared. Its outcome says nothing about them. */
  Spared?: RevisionId[];
  /** The user of the API who has deployed. The managers roll back only with that user's present rights. */
  User?: string;
  /** If this deployment is a rollback, the number of the deployment to which it returns. */
  ReturnsTo?: number;
  /** If it is a rollback that has spared nothing, the deployment whose release it brings back. `ReturnsTo` may be an earlier rollback instead. */
  SameAs?: number;
}

/** Returns the number by which users know the release of deployment `number`. */
export function releaseNumber(
  deployments: readonly { readonly Number?: number; readonly SameAs?: number | undefined }[],
  number: number,
): number {
  return deployments.find((one) => one.Number === number)?.SameAs ?? number;
}

/** Returns the revisions that the stack's rollbacks need. */
export function revisionsOfDeployments(
  deployments: readonly (Pick<StackDeployment, 'Revisions' | 'Before'> | undefined)[],
): RevisionId[] {
  return deployments.flatMap((deployment) => [
    ...(deployment?.Revisions ?? []),
    ...(deployment?.Before ?? []),
  ]);
}

/** The checkout from which a deployment was made, as its client has described it. */
export interface DeployOrigin {
  readonly Commit?: string | undefined;
  readonly Branch?: string | undefined;
  readonly Subject?: string | undefined;
  /** Whether tracked files had changes that were not committed. */
  readonly IsDirty?: boolean | undefined;
  readonly Message?: string | undefined;
  /** Set if `compose run` has made the deployment. The services that existed then are not from this checkout. */
  readonly IsOfRun?: boolean | undefined;
}

/** What the client of a stack's last deploy had besides the files. The next client compares its own with this. */
export interface StackInputs {
  readonly Repository?: Repository | undefined;
  /** The names of the variables that the files use, and that were set. */
  readonly Variables?: readonly string[] | undefined;
  /** The names of the variables that only a `.env` file had, which was not read. */
  readonly UnreadVariables?: readonly string[] | undefined;
}

/** The names of the variables that a deploy's files use, and of those among them that have a value. */
export interface VariableUse {
  readonly used: readonly string[];
  readonly set: readonly string[];
}

/** Returns the variables that the last deploy had set, and that would now silently take the file's default. */
export function lostVariables(last: StackInputs | undefined, { used, set }: VariableUse): string[] {
  return (last?.Variables ?? []).filter((name) => used.includes(name) && !set.includes(name));
}

export interface Repository {
  /** Each has the form `HOST/PATH`. */
  readonly Remotes: readonly string[];
  /** The project's directory within the repository. */
  readonly Path: string;
}

export type DeploymentOutcome =
  | { readonly State: 'pending' }
  /** `Failure` is set if the deployment had failed, and its services have recovered. */
  | { readonly State: 'good'; readonly Failure?: Pick<DeploymentFailure, 'Service' | 'Reason'> }
  /** A later deploy, or a change of one of its services, came before the outcome. `WasReady`: all its services were ready, and none had exited. */
  | { readonly State: 'replaced'; readonly WasReady?: true }
  | ({ readonly State: 'failed' } & DeploymentFailure);

export interface DeploymentFailure {
  /** The name of the service that has failed. */
  readonly Service: string;
  readonly Reason: string;
  /** What the user can do about it. */
  readonly Advice?: string;
  readonly TaskID?: TaskId;
  readonly IsJob?: true;
  /** Set if the managers have rolled the stack back. The next deployment is that rollback. */
  readonly IsRolledBack?: true;
  /** Set if the stack that was rolled back had a service with data. */
  readonly HasData?: true;
  /** The names of the routes that have kept the failed deployment's protection in the rollback. */
  readonly StaysProtected?: readonly string[];
  /** Why the managers have not rolled the stack back, although the deploy allowed that. */
  readonly NoRollback?: string;
  /** The services that keep their new image, because they may have converted their data, and the deployment that has their old one. */
  readonly Stays?: { readonly Services: readonly string[]; readonly Target: number };
}

/** A snapshot that was made just before a deployment. Retention keeps it until a later deploy is good. */
export interface DeployBackup {
  readonly Deployment: number;
  readonly Volume: string;
  readonly Snapshot: string;
  /** When the backup began. Volumes that were saved together have the same time. */
  readonly At: string;
}

/** Empty if no outcome was recorded. */
export function outcomeText(outcome: DeploymentOutcome | undefined): string {
  if (outcome?.State === 'good' && outcome.Failure)
    return `good, after a failure: ${outcome.Failure.Service}: ${outcome.Failure.Reason}`;
  if (outcome?.State !== 'failed') return outcome?.State ?? '';
  const { IsRolledBack, Stays, Service, Reason } = outcome;
  const staying = Stays?.Services.join(', ');
  const rolledBack = staying ? `failed and rolled back except ${staying}` : 'failed and rolled back';
  const kept = staying ? `failed, and ${staying} kept the new image` : 'failed';
  return `${IsRolledBack ? rolledBack : kept}: ${Service}: ${Reason}`;
}

/** Returns a text such as `3f2a1bc (main, dirty) Fix the cart`. It is empty if the origin is unknown. */
export function originText({ Commit, Branch, IsDirty, Subject, Message }: DeployOrigin = {}): string {
  const details = [Branch, IsDirty && 'dirty'].filter(Boolean).join(', ');
  return [Commit?.slice(0, 7), details && `(${details})`, Message || Subject].filter(Boolean).join(' ');
}
