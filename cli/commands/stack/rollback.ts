/** shoal stack history and shoal stack rollback. */
import { type Command, Option } from 'commander';
import type { HistoryEntry } from '../../../proto/api/services.ts';
import type { DeployAnswer } from '../../../proto/api/stacks.ts';
import { originText, outcomeText } from '../../../proto/objects/stack.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { type Context, type WaitFlags, waitOptions } from '../../client/command-context.ts';
import { printNote } from '../../output/output.ts';
import { addHistory } from '../service/history.ts';
import { printWarnings } from '../service/service-edit.ts';
import { report, stackPath, waitForStack } from './deploy.ts';
import { fetchHistory, restoreLines } from './outcome.ts';

interface RollbackFlags extends WaitFlags {
  readonly to?: string;
  readonly runJobs?: true;
}

export function addStackHistory(stack: Command, context: Context): void {
  addHistory(stack, context, 'stacks', {
    columns: [
      { heading: 'ORIGIN', field: 'Origin', value: ({ Origin }) => originText(Origin) },
      { heading: 'OUTCOME', field: 'Outcome', value: ({ Outcome }) => outcomeText(Outcome) },
    ],
    afterTable: printRestoreCommands,
  });
}

/** The history lists snapshots only until a later deploy is good. */
function printRestoreCommands(history: readonly HistoryEntry[]): void {
  const lines = restoreLines(history);
  if (lines.length > 0) printNote(lines.join('\n'));
}

export function addStackRollback(stack: Command, context: Context): void {
  const command = stack
    .command('rollback')
    .description('roll back a stack to an earlier deployment')
    .argument('<stack>')
    .option('--to <number>', 'deployment to roll back to (default: the last good one in `stack history`)')
    .option('--run-jobs', 'run the earlier versions of jobs, which are otherwise skipped')
    // The previous release documents this flag, and it asks for the default.
    .addOption(new Option('--skip-jobs').conflicts('runJobs').hideHelp());
  waitOptions(command).action((name: string, flags: RollbackFlags) => rollBack(context, name, flags));
}

async function rollBack(context: Context, name: string, flags: RollbackFlags): Promise<void> {
  const query = { to: flags.to, skipJobs: String(!flags.runJobs) };
  const done = await context.client().post<DeployAnswer>(`${stackPath(name)}/rollback`, {}, query);
  printWarnings(done.Warnings);
  report(done);
  const history = await fetchHistory(context, name);
  printRestoreCommands(history);
  const { Number: number, ReturnsTo } = history[0]!;
  const hasChanged = done.Created.length + done.Updated.length + done.Removed.length > 0;
  await waitForStack(context, name, hasChanged ? number : undefined, flags).catch(async (cause) => {
    const { Outcome } = (await fetchHistory(context, name))[0]!;
    if (!isShoalError(cause) || Outcome?.State !== 'failed' || !Outcome.IsJob) throw cause;
    const advice = `To go back without running jobs, run: ${shoal} stack rollback --to ${ReturnsTo} ${name}`;
    throw new ShoalError(cause.code, `${messageOf(cause)}\n${advice}`, { cause });
  });
}
