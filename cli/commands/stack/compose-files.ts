/** Reads and compiles the compose files that the flags of `shoal stack` name. */
import { existsSync, readFileSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import type { Command } from 'commander';
import type { CompiledStack } from '../../../proto/compose/compose.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { collect } from '../../client/command-context.ts';
import { readTextFile } from '../../client/text-files.ts';
import { UsageError } from '../../usage-error.ts';
import { printWarnings } from '../service/service-edit.ts';

export interface ComposeFlags {
  readonly composeFile?: string[];
}

/** Loaded on demand: the YAML parser and the schema take longer to load than the rest of the program. */
export function compiler() {
  return import('../../../proto/compose/compose.ts');
}

export function composeOptions(command: Command): Command {
  return command.option(
    '-c, --compose-file <path>',
    'path to a compose file, or - for standard input; repeat to merge files',
    collect,
  );
}

export function composeInput(flags: ComposeFlags) {
  // Docker's own clients take a list with commas as well.
  const paths = (flags.composeFile ?? []).flatMap((path) => (existsSync(path) ? [path] : path.split(',')));
  if (paths.length === 0) throw new UsageError('specify the compose file with -c/--compose-file');
  return {
    files: paths.map((path) => ({
      path: path === '-' ? 'stdin' : path,
      content: readTextFile(path, 'the compose file'),
    })),
    folder: paths[0] === '-' ? process.cwd() : dirname(resolve(paths[0]!)),
    environment: definedOnly(process.env),
    readFile: (path: string) => (existsSync(resolve(path)) ? readFileSync(resolve(path)) : undefined),
  };
}

function definedOnly(environment: NodeJS.ProcessEnv): Record<string, string> {
  return Object.fromEntries(
    Object.entries(environment).filter((pair): pair is [string, string] => pair[1] !== undefined),
  );
}

/** Prints the warnings. Throws when the files have something that can't be deployed. */
export async function compileStack(name: string, flags: ComposeFlags): Promise<CompiledStack> {
  const { compileCompose } = await compiler();
  const compiled = compileCompose(composeInput(flags), name);
  if (compiled.refusals.length > 0) throw new ShoalError('not-supported', compiled.refusals.join('\n'));
  printWarnings(compiled.warnings);
  return compiled;
}
