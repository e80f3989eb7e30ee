/** Reads and compiles the compose files that the flags of `shoal stack` name. */
import { existsSync, readFileSync } from 'node:fs';
import { dirname, join, resolve } from 'node:path';
import type { Command } from 'commander';
import type { CompiledStack } from '../../../proto/api/stacks.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { collect } from '../../client/command-context.ts';
import { readEnvFile, readTextFile } from '../../client/text-files.ts';
import { unreadVariables, withDotEnv } from '../../compose/project/dot-env.ts';
import { definedOnly } from '../../flags/value-parsers.ts';
import { printNote } from '../../output/output.ts';
import { UsageError } from '../../usage-error.ts';
import { printWarnings } from '../service/service-edit.ts';

export interface ComposeFlags {
  readonly composeFile?: string[];
  readonly envFile?: string[];
}

/** Loaded on demand: the YAML parser and the schema take longer to load than the rest of the program. */
export function compiler() {
  return import('../../compose/compose.ts');
}

export function composeOptions(command: Command): Command {
  return command
    .option(
      '-c, --compose-file <path>',
      'path to a compose file, or - for standard input; repeat to merge files',
      collect,
    )
    .option(
      '--env-file <path>',
      'read the variables of the compose files from a file such as .env; may be repeated',
      collect,
    );
}

/** Builds the compiler's input. Warns when an ignored `.env` file would have changed the result. */
export function composeInput(flags: ComposeFlags) {
  // Docker's own clients also accept a comma-separated list.
  const paths = (flags.composeFile ?? []).flatMap((path) => (existsSync(path) ? [path] : path.split(',')));
  if (paths.length === 0) throw new UsageError('specify the compose file with -c/--compose-file');
  const files = paths.map((path) => ({
    path: path === '-' ? 'stdin' : path,
    content: readTextFile(path, 'the compose file'),
  }));
  const folder = paths[0] === '-' ? process.cwd() : dirname(resolve(paths[0]!));
  const envFiles = (flags.envFile ?? []).map(readEnvFile);
  const { variables: environment, warnings } = withDotEnv(definedOnly(process.env), envFiles);
  printWarnings(warnings);
  const texts = files.map(({ content }) => content);
  const unread = envFiles.length === 0 ? unreadDotEnv(join(folder, '.env'), texts, environment) : undefined;
  if (unread)
    printNote(
      `${unread.path} is not read, so its values of ${unread.names.join(', ')} are not used: add --env-file ${unread.path}, or use \`${shoal} compose up\``,
    );
  return { files, folder, environment, readFile, unread };
}

export type StackFiles = ReturnType<typeof composeInput>;

/** Reads a file to which a compose file refers. */
export function readFile(path: string): Buffer | undefined {
  return existsSync(resolve(path)) ? readFileSync(resolve(path)) : undefined;
}

/** A `.env` file with the variables that the compose files use, and that the shell lacks. */
export interface UnreadDotEnv {
  readonly path: string;
  readonly content: string;
  readonly names: readonly string[];
}

function unreadDotEnv(
  path: string,
  composeTexts: readonly string[],
  shell: Readonly<Record<string, string>>,
): UnreadDotEnv | undefined {
  let content: string;
  try {
    content = readFileSync(path, 'utf8');
  } catch {
    // The user didn't name this file, so an error in it must not stop the deploy.
    return undefined;
  }
  const names = unreadVariables(content, composeTexts, shell);
  return names.length > 0 ? { path, content, names } : undefined;
}

/** Compiles the compose files and prints the warnings. Throws when the files can't be deployed. */
export async function compileStack(name: string, input: StackFiles): Promise<CompiledStack> {
  const { compileCompose } = await compiler();
  const compiled = compileCompose(input, name);
  if (compiled.refusals.length > 0) throw new ShoalError('not-supported', compiled.refusals.join('\n'));
  printWarnings(compiled.warnings);
  return compiled;
}
