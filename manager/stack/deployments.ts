/** The stored deployments of a stack: who made each one, when, and with which revisions of its services. */
import type { HistoryEntry } from '../../proto/api/services.ts';
import type { StackSummary } from '../../proto/api/stacks.ts';
import type { RevisionId, StackId } from '../../proto/objects/ids.ts';
import type { Service, Stack, StackDeployment } from '../../proto/objects/objects.ts';
import { type Change, newMeta } from '../model/change.ts';
import { hasOnlyImages } from '../model/images/project-images.ts';

/** The number of earlier deployments that are kept. */
const maximumDeployments = 10;

/** What a deploy, rollback or removal does. */
export interface StackChanges {
  readonly changes: Change[];
  readonly summary: StackSummary;
}

export function emptySummary(): { -readonly [Key in keyof StackSummary]: StackSummary[Key][number][] } {
  return { created: [], updated: [], removed: [], unchanged: [], warnings: [] };
}

export interface NewDeployment {
  readonly by: string;
  readonly what: string;
  /** The current time, in ms since the epoch. */
  readonly now: number;
  readonly revisions: readonly RevisionId[];
}

/** Returns a stack that has no deployment yet. */
export function newStack(id: StackId, Name: string, Source: string): Stack {
  return { ...newMeta(id), Spec: { Name, Labels: {} }, Source, History: [] };
}

/** Returns the new or existing stack with a deployment of `source` added. */
export function withDeployment(stack: Stack, source: string, deployment: NewDeployment): Stack {
  const before = stack.Version.Index === 0 || hasOnlyImages(stack) ? undefined : currentDeployment(stack);
  const Deployment = {
    Number: (before?.Number ?? 0) + 1,
    DeployedAt: new Date(deployment.now).toISOString(),
    By: deployment.by,
    What: deployment.what,
    Revisions: [...deployment.revisions],
  };
  const History = before ? [before, ...stack.History].slice(0, maximumDeployments) : [];
  return { ...stack, Source: source, History, Deployment };
}

/** Returns all stored deployments, newest first. Deployments stored by earlier releases have no revisions for a rollback. */
export function deploymentsOf(stack: Stack): StackDeployment[] {
  return [currentDeployment(stack), ...stack.History];
}

function currentDeployment(stack: Stack): StackDeployment {
  const { Deployment, Source, UpdatedAt, History } = stack;
  if (Deployment) return { ...Deployment, Source };
  return { Number: History.length + 1, DeployedAt: UpdatedAt, Source };
}

/** A deployment that has no stored record, and is inferred from the histories of the stack's services. */
type InferredDeployment = Omit<HistoryEntry, 'Number' | 'IsKept'>;

/**
 * Changes by the same author within this interval count as one deployment: the docker CLI deploys service by service.
 */
const sameDeploymentMs = 10_000;

/** Infers the deployments of a stack that the docker CLI deployed, which has no stack object. The newest comes first. */
export function inferredDeployments(services: readonly Service[]): InferredDeployment[] {
  const changes = services.flatMap(({ Spec, Private }) =>
    (Private.History ?? []).map((change) => ({ ...change, name: Spec.Name, atMs: Date.parse(change.At) })),
  );
  changes.sort((one, other) => one.atMs - other.atMs);
  const groups: (typeof changes)[] = [];
  for (const change of changes) {
    const last = groups.at(-1)?.at(-1);
    if (last?.By === change.By && change.atMs - last.atMs <= sameDeploymentMs) groups.at(-1)!.push(change);
    else groups.push([change]);
  }
  return groups.reverse().map((group) => {
    const updates = group.flatMap(({ name, Update }) =>
      Update ? { ...Update, Summary: Update.Summary ? `${name}: ${Update.Summary}` : name } : [],
    );
    return {
      At: group[0]!.At,
      By: group[0]!.By,
      What: group.map(({ name, What }) => `${name}: ${What}`).join('; '),
      Updates: updates.length === group.length ? updates : undefined,
    };
  });
}
