/** shoal node what-if: shows what the loss of each node would do. */
import { type Command, Option } from 'commander';
import { staysDown, type WhatIf } from '../../proto/api/what-if.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { poll } from '../../proto/runtime/runtime.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import type { Context } from '../client/command-context.ts';
import { print, printExact, printNote } from '../output/output.ts';
import { whatIfText } from '../output/what-if-text.ts';
import { UsageError } from '../usage-error.ts';
import { impairmentWarnings } from './node-warnings.ts';
import { printWarnings } from './service/service-edit.ts';

/** The second copies of new volumes are complete within this time. Those of large volumes are not waited for. */
const fillingMs = 20_000;
const pollMs = 1_000;

export function addWhatIf(node: Command, context: Context): void {
  node
    .command('what-if')
    .description('show what the loss of each node would do; exits with status 1 if a service stays down')
    .argument('[node...]', 'node IDs or names, each lost on its own (default: all nodes)')
    .option('--stack <name>', 'show only the services of this stack or Compose project')
    .addOption(new Option('--format <format>', 'output format').choices(['json']))
    .action(async (nodes: string[], { stack, format }: { stack?: string; format?: string }) => {
      if (stack === '') throw new UsageError('--stack needs the name of a stack');
      if (nodes.includes('')) throw new UsageError('a node needs a name or an ID');
      const answer = await fetchWhatIf(context, stack, nodes);
      if (format) printExact(JSON.stringify(answer, undefined, 2));
      else {
        print(whatIfText(answer));
        printWarnings(await impairmentWarnings(context));
      }
      if (answer.AlreadyDown.length > 0 || answer.Losses.some(({ Services }) => Services.some(staysDown)))
        process.exitCode = 1;
    });
}

function fetchWhatIf({ client }: Context, stack: string | undefined, nodes: string[] = []): Promise<WhatIf> {
  return client().get<WhatIf>('/swarm/what-if', {
    stack,
    ...(nodes.length > 0 && { nodes: nodes.join(',') }),
  });
}

/** Prints the answer for a project that was just deployed with two copies. It never fails, because the deploy has succeeded. */
export async function noteWhatIf(context: Context, stack: string, signal?: AbortSignal): Promise<void> {
  const { clock } = context;
  const isFilling = ({ Losses }: WhatIf) =>
    Losses.some(({ Services }) =>
      Services.some(({ Obstacles }) => Obstacles.some(({ Cause }) => Cause === 'unfinished-copy')),
    );
  try {
    let answer = await fetchWhatIf(context, stack);
    if (isFilling(answer)) {
      printNote('Waiting for the second copies of the volumes.');
      answer = await poll(
        { clock, everyMs: pollMs, timeoutMs: fillingMs },
        () => fetchWhatIf(context, stack),
        (next) => !isFilling(next) || signal?.aborted === true,
      );
    }
    if (signal?.aborted) return;
    printNote(`\n${whatIfText(answer)}\n\nTo check again: ${shoal} node what-if --stack ${stack}`);
  } catch (error) {
    printNote(
      `Warning: it is not known whether the project survives the loss of a node: ${messageOf(error)}`,
    );
  }
}
