/**
 * shoal completion: prints a completion script for a shell. The script passes the command line to the hidden command
 * `__complete`, which prints one candidate on each line, or nothing when the daemon doesn't answer.
 */
import { Argument, type Command } from 'commander';
import type { Context } from '../client/command-context.ts';
import { listContexts } from '../client/contexts.ts';
import { printExact } from '../output/output.ts';
import { complete, type NamedKind } from './candidates.ts';
import { type Shell, scripts, shells } from './shell-scripts.ts';

export function addCompletionCommands(program: Command, context: Context): void {
  program
    .command('completion')
    .description('generate a shell completion script')
    .addArgument(new Argument('<shell>').choices([...shells]))
    .action((shell: Shell) => printExact(scripts[shell].trimEnd()));
  program
    .command('__complete', { hidden: true })
    .description('list completions for a command line')
    .helpOption(false)
    .argument('[words...]')
    .allowUnknownOption()
    .passThroughOptions()
    .action(async (words: string[]) => {
      const found = complete(program, words);
      const apart = words.flatMap(
        (word) => /^(-H|--(?:host|context)(?==))=?(.+)/.exec(word)?.slice(1) ?? word,
      );
      for (const [at, word] of apart.entries()) {
        if (word === '-H' || word === '--host') program.setOptionValue('host', apart[at + 1]);
        if (word === '--context' || (word === '-c' && at === 0))
          program.setOptionValue('context', apart[at + 1]);
      }
      if (found.kind === 'none') return;
      const names =
        found.kind === 'words' ? found.words : await namesOf(context, found.of).catch((): string[] => []);
      if (names.length > 0) printExact(names.join('\n'));
    });
}

interface Named {
  readonly Name?: string;
  readonly Spec?: { readonly Name?: string };
  readonly Description?: { readonly Hostname?: string };
}

async function namesOf({ client }: Context, kind: NamedKind): Promise<string[]> {
  if (kind === 'contexts') return listContexts().map(({ name }) => name);
  const objects = await client().get<readonly Named[] | null>(
    kind === 'volumes' ? '/swarm/volumes' : `/${kind}`,
  );
  return (objects ?? [])
    .flatMap((one) => one.Name ?? one.Spec?.Name ?? one.Description?.Hostname ?? [])
    .sort();
}
