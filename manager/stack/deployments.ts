/** The stored deployments of a stack: who made each one, when, and with which revisions of its services. */
import type { HistoryEntry } from '../../proto/api/services.ts';
import type { StackSummary } from '../../proto/api/stacks.ts';
import type { RevisionId, StackId } from '../../proto/objects/ids.ts';
import type { Service, Stack } from '../../proto/objects/objects.ts';
import { sameValue } from '../../proto/objects/spec-normalization.ts';
import {
  type DeployBackup,
  type DeploymentFailure,
  type DeploymentOutcome,
  type DeployOrigin,
  originText,
  type StackDeployment,
} from '../../proto/objects/stack.ts';
import { isOneOff } from '../../proto/options/service-options.ts';
import { type Change, newMeta } from '../model/change.ts';
import { probationMs } from '../model/judge/judge.ts';
import { stackByLabel } from '../model/kinds/kind.ts';
import { timestamp } from '../model/stored-time.ts';
import type { View } from '../model/view.ts';
import { servicesOfStack, type Verdict, verdictOf } from './verdict.ts';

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
  /** The deployment's changes of services and other objects. */
  readonly changes: readonly Change[];
  /** The revisions of the services that the deployment is about, also if it doesn't change them. */
  readonly revisions: readonly RevisionId[];
  readonly user?: string | undefined;
  readonly origin?: DeployOrigin | undefined;
  /** What follows a failure: a rollback of everything, the default one, or none. */
  readonly rollsBack?: 'all' | 'default' | undefined;
  readonly spared?: readonly RevisionId[] | undefined;
  readonly returnsTo?: number | undefined;
  readonly backups?: readonly Omit<DeployBackup, 'Deployment'>[] | undefined;
}

/** Returns a stack that has no deployment yet. */
export function newStack(id: StackId, Name: string, Source: string): Stack {
  return { ...newMeta(id), Spec: { Name, Labels: {} }, Source, History: [] };
}

/** Returns the new or existing stack with a deployment of `source` added. `view` is the state before that deployment. */
export function withDeployment(view: View, stored: Stack, source: string, deployment: NewDeployment): Stack {
  const {
    by,
    what,
    now,
    changes,
    revisions,
    user,
    rollsBack,
    returnsTo,
    spared = [],
    backups = [],
  } = deployment;
  const concluded = withConcludedDeployment(view, stored, now, { isUndone: returnsTo !== undefined });
  const stack = rollsBack ? withPresentState(view, concluded, now) : concluded;
  const good = deploymentsOf(stack).find(isGood);
  const proven = good?.Revisions?.filter((id) => !good.Spared?.includes(id)) ?? [];
  const current = stack.Deployment?.Revisions ?? [];
  const services = servicesOfStack(view, stack.Spec.Name);
  const Before = revisionsOf(services);
  const isAsRecorded = sameValue(Before.toSorted(), current.toSorted());
  const target = returnsTo && deploymentsOf(stack).find((one) => one.Number === returnsTo);
  const Origin = target ? target.Origin : deployment.origin;
  const next = pushed(stack, source, {
    DeployedAt: timestamp(now),
    By: by,
    What: what,
    ...(originText(Origin) !== '' && { Origin: Origin! }),
    Revisions: revisionsOf(afterChanges(stack, services, changes)),
    ...(!isAsRecorded && { Before }),
    Outcome: { State: 'pending' },
    Watched: revisions.filter((id) => !proven.includes(id) || !current.includes(id)),
    ...(rollsBack && { [rollsBack === 'all' ? 'RollsBack' : 'RollsBackByDefault']: true }),
    ...(rollsBack && user && { User: user }),
    ...(spared.length > 0 && { Spared: [...spared] }),
    ...(returnsTo !== undefined && { ReturnsTo: returnsTo }),
    ...(target && spared.length === 0 && { SameAs: target.SameAs ?? returnsTo }),
  });
  const made = backups.map((backup) => ({ ...backup, Deployment: next.Deployment!.Number! }));
  return made.length > 0 ? { ...next, Backups: [...(next.Backups ?? []), ...made] } : next;
}

function revisionsOf(services: readonly Service[]): RevisionId[] {
  return services.map(({ Private }) => Private.RevisionID);
}

/** A deploy that replaces a secret also changes the services of other stacks that use it. */
function afterChanges(stack: Stack, services: readonly Service[], changes: readonly Change[]): Service[] {
  const byId = new Map(services.map((service) => [service.ID, service]));
  for (const change of changes) {
    if (change.kind !== 'service') continue;
    if (change.op === 'remove') byId.delete(change.id);
    else if (
      'object' in change &&
      stackByLabel(change.object) === stack.Spec.Name &&
      !isOneOff(change.object.Spec)
    )
      byId.set(change.object.ID, change.object);
  }
  return [...byId.values()];
}

function isGood({ Outcome }: StackDeployment): boolean {
  return Outcome?.State === 'good';
}

function pushed(stack: Stack, Source: string, deployment: Omit<StackDeployment, 'Source' | 'Number'>): Stack {
  const earlier = deploymentsOf(stack).map(({ Watched: _, ...one }) => one);
  const lastGood = earlier.find(isGood);
  const History = earlier.filter((one, index) => index < maximumDeployments || one === lastGood);
  return { ...stack, Source, History, Deployment: { Number: (earlier[0]?.Number ?? 0) + 1, ...deployment } };
}

/** Sets the outcome of the current deployment. A good deploy releases the snapshots of earlier ones. */
export function withOutcome({ Backups = [], ...stack }: Stack, Outcome: DeploymentOutcome): Stack {
  const Deployment = { ...stack.Deployment!, Outcome };
  const releases = Outcome.State === 'good' && Deployment.ReturnsTo === undefined;
  const kept = Backups.filter((one) => !releases || one.Deployment === Deployment.Number);
  return { ...stack, Deployment, ...(kept.length > 0 && { Backups: kept }) };
}

/**
 * Gives the current deployment its outcome, because the next one begins. It is good after a minute without a fault, also if it had failed or an older
 * release has made it. Running services are enough only if a rollback would otherwise have no target. One that a rollback undoes doesn't become good.
 */
function withConcludedDeployment(
  view: View,
  stack: Stack,
  now: number,
  { isUndone }: { isUndone: boolean },
): Stack {
  const { Deployment } = stack;
  const state = Deployment?.Outcome?.State;
  if (!Deployment?.Revisions || state === 'good') return stack;
  if (state !== 'pending') {
    const isSteady = !isUndone && verdictSince(view, Deployment.Revisions, now) === 'good';
    const { Outcome } = Deployment;
    return isSteady
      ? withOutcome(stack, goodOutcome(Outcome?.State === 'failed' ? Outcome : undefined))
      : stack;
  }
  const needsTarget = !isUndone && !lastGoodDeployment(stack);
  return withOutcome(stack, earlyOutcome(verdictOf(view, Deployment, { now }), needsTarget));
}

/** A service that is down after an exit has no time left to recover. */
function earlyOutcome(verdict: Verdict, needsTarget: boolean): DeploymentOutcome {
  if (verdict.kind === 'failed') return { State: 'failed', ...verdict.failure };
  const { kind, exit } = verdict;
  if (kind === 'waiting' && exit) return { State: 'failed', ...exit };
  const wasReady = kind === 'ready' && !exit;
  if (kind === 'good' || (wasReady && needsTarget)) return goodOutcome(exit);
  return { State: 'replaced', ...(wasReady && { WasReady: true }) };
}

/** `failure` is what the services have recovered from. */
export function goodOutcome(failure: DeploymentFailure | undefined): DeploymentOutcome {
  return { State: 'good', ...(failure && { Failure: { Service: failure.Service, Reason: failure.Reason } }) };
}

/** Judges the revisions as if they had been deployed a minute ago, and accepts no exit since. */
function verdictSince(view: View, revisions: RevisionId[], now: number) {
  const lastMinute = { DeployedAt: timestamp(now - probationMs), Watched: revisions };
  const verdict = verdictOf(view, lastMinute, { now });
  return verdict.kind === 'failed' || verdict.exit ? 'failed' : verdict.kind;
}

/** Records the running services as a good deployment if the stack has none, as after `docker stack deploy`. A rollback then has a target. */
function withPresentState(view: View, stack: Stack, now: number): Stack {
  const Revisions = revisionsOf(servicesOfStack(view, stack.Spec.Name));
  if (Revisions.length === 0 || deploymentsOf(stack).some(isGood)) return stack;
  if (!['good', 'ready'].includes(verdictSince(view, Revisions, now))) return stack;
  const What = 'the services as they ran before the next deploy';
  return pushed(stack, stack.Source, {
    DeployedAt: timestamp(now),
    By: '',
    What,
    Revisions,
    Outcome: { State: 'good' },
  });
}

/** Returns the newest good deployment before the current one. */
export function lastGoodDeployment(stack: Stack): StackDeployment | undefined {
  return stack.History.find(isGood);
}

/**
 * Returns the deployment to which the managers return. They never undo a rollback. By default, they also keep a deployment that was ready when the next one
 * replaced it.
 */
export function automaticTarget({ Deployment, History }: Stack): StackDeployment | undefined {
  const wasReady = ({ Outcome }: StackDeployment) => Outcome?.State === 'replaced' && Outcome.WasReady;
  return History.find(
    (one) => isGood(one) || one.ReturnsTo !== undefined || (!Deployment?.RollsBack && wasReady(one)),
  );
}

/** Returns the origin of the services that run now. */
export function originOf(stack: Stack): DeployOrigin | undefined {
  return (deploymentsOf(stack).find(({ Origin }) => !Origin?.IsOfRun) ?? stack.Deployment)?.Origin;
}

/** Returns all stored deployments, newest first. */
export function deploymentsOf({ Deployment, Source, History }: Stack): StackDeployment[] {
  return Deployment ? [{ ...Deployment, Source }, ...History] : [];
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
