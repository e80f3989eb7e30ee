/** Follows a deployment to its outcome, and says how to undo one that has failed. */
import type { Command } from 'commander';
import type { Progress } from '../../../proto/api/progress.ts';
import type { HistoryEntry } from '../../../proto/api/services.ts';
import { servicesFilter } from '../../../proto/api/stacks.ts';
import type { Service } from '../../../proto/objects/objects.ts';
import {
  type DeployBackup,
  type DeploymentFailure,
  type DeploymentOutcome,
  releaseNumber,
} from '../../../proto/objects/stack.ts';
import { readOnly } from '../../../proto/problems/remedies.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { isDirectoryName } from '../../../proto/syntax/host-directory.ts';
import { shoal, shoalLine } from '../../../proto/syntax/recommended-commands.ts';
import type { Context } from '../../client/command-context.ts';
import { printNote } from '../../output/output.ts';
import { afterElection, waitError, waitFor, withAdvice } from '../progress/wait.ts';
import { LastLines } from './last-lines.ts';

export function safeguardOptions(command: Command): Command {
  command
    .option(
      '--rollback-on-failure',
      'after a failure, also take back services that may have converted their data; wait for the outcome',
    )
    .option('--no-rollback-on-failure', 'after a failure, only stop the update');
  return backupFirstOptions(command);
}

export function backupFirstOptions(command: Command): Command {
  return command
    .option('--backup-first', 'back up the volumes before anything changes')
    .option('--no-backup-first', 'ignore x-shoal-backup-first in the file');
}

/** Returns the newest deployment first. */
export function fetchHistory(context: Context, stack: string): Promise<HistoryEntry[]> {
  return context.client().get(`/stacks/${encodeURIComponent(stack)}/history`);
}

function historyAfterElection(context: Context, stack: string): Promise<HistoryEntry[]> {
  return afterElection(context, () => fetchHistory(context, stack));
}

export interface OutcomeWait {
  readonly quiet?: boolean | undefined;
  readonly signal?: AbortSignal | undefined;
  readonly timeoutMs?: number | undefined;
}

/** Resolves when deployment `number` is good. After a failure, it waits for the managers' rollback, and throws. */
export async function awaitOutcome(
  context: Context,
  stack: string,
  number: number,
  wait: OutcomeWait,
): Promise<void> {
  const say = (line: string) => wait.quiet || printNote(line);
  const { clock } = context;
  const { signal, timeoutMs } = wait;
  const lastLines = new LastLines(context);
  const startMs = clock.monotonicMs();
  let wasReady = false;
  const onProgress = (progress: Progress) => {
    lastLines.observe(progress);
    const { State, Deployment } = progress;
    if (Deployment?.IsReady && !wasReady) say('All services run, and are watched for a minute.');
    wasReady ||= Deployment?.IsReady === true;
    if (State === 'waiting' && timeoutMs && clock.monotonicMs() - startMs >= timeoutMs)
      throw new ShoalError(
        'unavailable',
        `deployment ${number} has no outcome after ${timeoutMs / 1000} s, and the managers keep watching it: see "${shoal} stack history ${stack}"`,
      );
  };
  const history = await historyAfterElection(context, stack);
  const target = history.find((entry) => entry.Number < number && entry.Outcome?.State === 'good');
  say(
    target
      ? `Waiting for deployment ${number}. If it fails, the managers return to deployment ${releaseNumber(history, target.Number)}, also if you end this command.`
      : `Waiting for deployment ${number}. It can't be rolled back, because the stack has no good deployment yet.`,
  );
  const end = await waitFor(context, { stack, deployment: number, goal: 'outcome' }, { onProgress, signal });
  const Outcome = end?.Deployment?.Outcome;
  if (Outcome === undefined) return;
  if (Outcome.State === 'good') return void say(`Deployment ${number} is good.`);
  if (Outcome.State !== 'failed')
    throw new ShoalError(
      'conflict',
      `the stack was changed again before deployment ${number} had an outcome, so that is not rolled back`,
    );
  await lastLines.print(Outcome);
  const failure = lastLines.explained(Outcome);
  if (Outcome.IsRolledBack) throw await rollbackError(context, stack, number, failure, wait);
  const kept = `It was not rolled back, because ${Outcome.NoRollback}. Nothing was removed.`;
  throw waitError([failureLines(number, failure), kept].join('\n'));
}

/** Runs a wait for deployment `number`. If that fails, it adds the failed task's last lines, and what the managers have done about it. */
export async function explainingFailure(
  context: Context,
  stack: string,
  number: number | undefined,
  options: OutcomeWait,
  wait: (observe: (progress: Progress) => void) => Promise<void>,
): Promise<void> {
  const lastLines = new LastLines(context);
  try {
    await wait(lastLines.observe);
  } catch (cause) {
    if (!isShoalError(cause, 'failed-precondition')) throw cause;
    const history = await historyAfterElection(context, stack).catch(() => []);
    // Without a number, the command has changed nothing, and has waited for the newest deployment or its services.
    const entry = history.find((one) => number === undefined || one.Number === number);
    const failure = entry?.Outcome?.State === 'failed' ? lastLines.explained(entry.Outcome) : undefined;
    if (failure) await lastLines.print(failure);
    if (failure?.IsRolledBack) throw await rollbackError(context, stack, entry!.Number, failure, options);
    const withStays = failure && failureThatStays(history);
    const lines = withStays
      ? [`Deployment ${entry!.Number} has failed.`, ...staysLines(stack, withStays)]
      : await undoLines(context, stack, history, failure).catch(() => []);
    throw new ShoalError(cause.code, [messageOf(cause), ...lines].join('\n'), { cause });
  }
}

/** Waits for the managers' rollback of deployment `number`, and returns the error that reports both. */
async function rollbackError(
  context: Context,
  stack: string,
  number: number,
  failure: DeploymentFailure,
  { quiet, signal }: OutcomeWait,
): Promise<ShoalError> {
  if (!quiet) printNote(`Deployment ${number} has failed, and is being rolled back.`);
  const query = { stack, deployment: number + 1, goal: 'outcome', services: [] } as const;
  const rollback = (await waitFor(context, query, { signal }))?.Deployment;
  const head = failureLines(number, failure);
  if (!rollback) return waitError([head, ...staysLines(stack, failure)].join('\n'));
  const history = await historyAfterElection(context, stack);
  const { Outcome: second, ReturnsTo } = rollback;
  const advice =
    second.State === 'failed' ? [readOnly('to see why', `${shoal} service why ${second.Service}`)] : [];
  const text = rollbackText(stack, second, releaseNumber(history, ReturnsTo!), failure);
  const lines = [head, text, ...staysLines(stack, failure), ...restoreLines(history)];
  return waitError(lines.join('\n'), advice);
}

function failureLines(number: number, failure: DeploymentFailure): string {
  const advice = failure.Advice ? [{ Text: failure.Advice }] : [];
  return withAdvice(`deployment ${number} has failed: ${failureText(failure)}`, advice);
}

/** A repeated deploy has nothing to undo, but the services of its first try still stay. */
function failureThatStays(history: readonly HistoryEntry[]): DeploymentFailure | undefined {
  for (const { Outcome } of history) {
    if (Outcome?.State !== 'failed' || Outcome.IsRolledBack) return undefined;
    if (Outcome.Stays) return Outcome;
  }
  return undefined;
}

function staysLines(stack: string, { Stays, StaysProtected = [] }: DeploymentFailure): string[] {
  const ofRoutes = StaysProtected.map(
    (name) => `Route ${name} keeps the protection that this deploy gave it.`,
  );
  if (!Stays) return ofRoutes;
  return [
    ...ofRoutes,
    ...Stays.Services.map(
      (name) => `Service ${name} stays on its new image, because that may have converted its data.`,
    ),
    `To undo the whole deploy anyway, run: ${shoal} stack rollback --to ${Stays.Target} ${stack}`,
  ];
}

function failureText({ Service, Reason }: DeploymentFailure): string {
  return `service ${Service}: ${Reason}`;
}

function rollbackText(
  stack: string,
  outcome: DeploymentOutcome,
  release: number,
  { Stays, HasData }: DeploymentFailure,
): string {
  if (outcome.State === 'failed')
    return `The rollback to deployment ${release} has failed too: ${failureText(outcome)}`;
  if (outcome.State === 'replaced') return `Stack ${stack} was changed again during its rollback.`;
  const again = `Stack ${stack} runs deployment ${release} again`;
  if (Stays) return `${again}, but not all of it.`;
  return HasData ? `${again}. Its data is as the failed deployment left it.` : `${again}.`;
}

/**
 * Returns the commands that bring back the data from before the deploys that the newest rollback has undone. The newest snapshots come first,
 * because they discard the fewest writes. Nothing ever runs these commands.
 */
export function restoreLines(history: readonly HistoryEntry[]): string[] {
  const isRollback = ({ ReturnsTo }: HistoryEntry) => ReturnsTo !== undefined;
  const rollback = history.find(isRollback);
  const undone = history.find((one) => rollback && one.Number < rollback.Number && !isRollback(one));
  if (!rollback || !undone) return [];
  // A good release has written to the data since an earlier rollback, so older snapshots would discard those writes.
  const earlierRollback = history.find((one) => one.Number < undone.Number && isRollback(one));
  const after = Math.max(rollback.ReturnsTo!, earlierRollback?.Number ?? 0);
  return history.filter((one) => one.Number > after && one.Number <= undone.Number).flatMap(restoreLinesOf);
}

function restoreLinesOf({ Number: number, Backups = [] }: HistoryEntry): string[] {
  if (Backups.length === 0) return [];
  const commandOf = ([volume, ...others]: readonly DeployBackup[]) => {
    const directories = others
      .filter(({ Volume }) => isDirectoryName(Volume))
      .flatMap(({ Volume }) => ['--with', Volume]);
    return `  ${shoalLine(['volume', 'restore', '--force', ...directories, volume!.Volume, volume!.Snapshot])}`;
  };
  const groups = Map.groupBy(Backups, ({ At }) => At);
  const since = [...groups.keys()].sort()[0]!.replace(/\.\d+/, '');
  return [
    `To also return to the data from before deployment ${number}, which discards all writes to these volumes since ${since}, run:`,
    ...[...groups.values()].map(commandOf),
  ];
}

async function undoLines(
  context: Context,
  stack: string,
  history: readonly HistoryEntry[],
  failure: DeploymentFailure | undefined,
): Promise<string[]> {
  const commands = await undoCommands(context, stack, history);
  const why = failure?.NoRollback ? [`It was not rolled back, because ${failure.NoRollback}.`] : [];
  // Nobody expects a rollback of the first deploy.
  if (commands.length === 0) return history.length > 1 ? why : [];
  return [...why, `To undo the deploy, run: ${commands.join(' && ')}`];
}

/** Without a good deployment, as after `docker stack deploy`, each updated service has to go back by itself. */
async function undoCommands(
  context: Context,
  stack: string,
  [newest, ...earlier]: readonly HistoryEntry[],
): Promise<string[]> {
  if (!newest || newest.Outcome?.State === 'good') return [];
  const target = earlier.find(({ IsKept, Outcome }) => IsKept && Outcome?.State === 'good');
  if (target) return [`${shoal} stack rollback --to ${target.Number} ${stack}`];
  // The previous specs may be those that have failed.
  if (earlier.some(({ Outcome }) => Outcome?.State === 'failed')) return [];
  const services = await context.client().get<Service[]>('/services', { filters: servicesFilter(stack) });
  const wasUpdated = ({ PreviousSpec, UpdateStatus }: Service) =>
    PreviousSpec && Date.parse(UpdateStatus?.StartedAt ?? '') >= Date.parse(newest.At);
  return services.filter(wasUpdated).map(({ Spec }) => `${shoal} service rollback ${Spec.Name}`);
}
