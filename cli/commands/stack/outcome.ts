/** Follows a deployment to its outcome, and says how to undo one that has failed. */
import type { Command } from 'commander';
import type { DeploymentProgress, Progress } from '../../../proto/api/progress.ts';
import type { HistoryEntry } from '../../../proto/api/services.ts';
import { servicesFilter } from '../../../proto/api/stacks.ts';
import type { Service } from '../../../proto/objects/objects.ts';
import type { DeployBackup, DeploymentFailure } from '../../../proto/objects/stack.ts';
import { readOnly } from '../../../proto/problems/remedies.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { isDirectoryName } from '../../../proto/syntax/host-directory.ts';
import { shoal, shoalLine } from '../../../proto/syntax/recommended-commands.ts';
import type { Context } from '../../client/command-context.ts';
import { printNote } from '../../output/output.ts';
import { afterElection, waitError, waitFor } from '../progress/wait.ts';
import { lastLogLines } from '../service/logs.ts';

const shownLines = 20;

export function safeguardOptions(command: Command): Command {
  command
    .option(
      '--rollback-on-failure',
      'let the managers roll the stack back if the deploy fails, and wait for the outcome',
    )
    .option('--no-rollback-on-failure', 'ignore x-shoal-rollback-on-failure in the file');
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
  const follow = (deployment: number, onProgress?: (progress: Progress) => void) =>
    waitFor(context, { stack, deployment, goal: 'outcome', services: [] }, { onProgress, signal });
  const startMs = clock.monotonicMs();
  let wasReady = false;
  const onProgress = ({ State, Deployment }: Progress) => {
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
      ? `Waiting for deployment ${number}. If it fails, the managers return to deployment ${target.Number}, also if you end this command.`
      : `Waiting for deployment ${number}. It can't be rolled back, because the stack has no good deployment yet.`,
  );
  const Outcome = (await follow(number, onProgress))?.Deployment?.Outcome;
  if (Outcome === undefined) return;
  if (Outcome.State === 'good') return void say(`Deployment ${number} is good.`);
  if (Outcome.State !== 'failed')
    throw new ShoalError(
      'conflict',
      `the stack was changed again before deployment ${number} had an outcome, so that is not rolled back`,
    );
  await printLastLines(context, Outcome);
  const failure = `deployment ${number} has failed: ${failureText(Outcome)}`;
  if (!Outcome.IsRolledBack)
    throw new ShoalError(
      'failed-precondition',
      `${failure}\nIt was not rolled back, because ${Outcome.NoRollback}. Nothing was removed.`,
    );
  say(`Deployment ${number} has failed, and is being rolled back.`);
  const rollback = (await follow(number + 1))?.Deployment;
  if (!rollback) throw waitError(failure);
  const restores = restoreLines(await historyAfterElection(context, stack));
  const { Outcome: second } = rollback;
  const advice =
    second.State === 'failed' ? [readOnly('to see why', `${shoal} service why ${second.Service}`)] : [];
  throw waitError([failure, rollbackText(stack, rollback), ...restores].join('\n'), advice);
}

function failureText({ Service, Reason }: DeploymentFailure): string {
  return `service ${Service}: ${Reason}`;
}

function rollbackText(stack: string, { Outcome, ReturnsTo }: DeploymentProgress): string {
  if (Outcome.State === 'failed')
    return `The rollback to deployment ${ReturnsTo} has failed too: ${failureText(Outcome)}`;
  if (Outcome.State === 'replaced') return `Stack ${stack} was changed again during its rollback.`;
  return `Stack ${stack} runs deployment ${ReturnsTo} again. Its data is as the failed deployment left it.`;
}

async function printLastLines(context: Context, { Service, TaskID }: DeploymentFailure): Promise<void> {
  // The task may never have had a container, or may be gone with its service.
  const lines = TaskID ? await lastLogLines(context, TaskID, shownLines).catch(() => []) : [];
  if (lines.length > 0) printNote([`The last lines of ${Service}:`, ...lines].join('\n  '));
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

/** Adds the command that undoes the newest deployment to the error of a wait for it. */
export function withUndoAdvice(context: Context, stack: string): (error: unknown) => Promise<never> {
  return async (cause) => {
    if (!isShoalError(cause, 'failed-precondition')) throw cause;
    const commands = await undoCommands(context, stack).catch(() => []);
    if (commands.length === 0) throw cause;
    const advice = `To undo the deploy, run: ${commands.join(' && ')}`;
    throw new ShoalError(cause.code, `${messageOf(cause)}\n${advice}`, { cause });
  };
}

/** Without a good deployment, as after `docker stack deploy`, each updated service has to go back by itself. */
async function undoCommands(context: Context, stack: string): Promise<string[]> {
  const [newest, ...earlier] = await fetchHistory(context, stack);
  if (!newest || newest.Outcome?.State === 'good') return [];
  const target = earlier.find(({ IsKept, Outcome }) => IsKept && Outcome?.State === 'good');
  if (target) return [`${shoal} stack rollback --to ${target.Number} ${stack}`];
  const services = await context.client().get<Service[]>('/services', { filters: servicesFilter(stack) });
  const wasUpdated = ({ PreviousSpec, UpdateStatus }: Service) =>
    PreviousSpec && Date.parse(UpdateStatus?.StartedAt ?? '') >= Date.parse(newest.At);
  return services.filter(wasUpdated).map(({ Spec }) => `${shoal} service rollback ${Spec.Name}`);
}
