/**
 * Reads the files of a project that are pipes, as in `--env-file <(vault read)`. A pipe is empty after its first reader, but a command runs
 * Compose several times, and each run may open a file twice. The contents stay off the disk, because they are often passwords.
 */
import { devNull } from 'node:os';
import { isPipe, readEnvFile, readTextFile } from '../../client/text-files.ts';
import { withDotEnv } from '../../compose/project/dot-env.ts';
import { definedOnly } from '../../flags/value-parsers.ts';
import { printNote } from '../../output/output.ts';
import { UsageError } from '../../usage-error.ts';

interface FileFlags {
  readonly file?: string[];
  readonly envFile?: string[];
}

export interface ComposeInput {
  /** The flags that replace those with pipes. */
  readonly flags: FileFlags;
  readonly stdin: string;
  readonly env: NodeJS.ProcessEnv;
}

/** The key is a command's flags, which all its readers of the project share. */
const inputs = new WeakMap<FileFlags, ComposeInput>();

export function inputOf(flags: FileFlags): ComposeInput {
  if (!inputs.has(flags)) {
    const { stdin, ...files } = composeFiles(flags);
    const { env, ...envFiles } = variables(flags);
    inputs.set(flags, { flags: { ...files, ...envFiles }, stdin, env });
  }
  return inputs.get(flags)!;
}

/** Compose gets a piped file on standard input. The first file stays as it is, because its path gives the project's directory. */
function composeFiles({ file = [] }: FileFlags): { file?: string[]; stdin: string } {
  const [piped, other] = file.filter((path, at) => path === '-' || (at > 0 && isPipe(path)));
  if (piped === undefined) return { stdin: '' };
  if (other !== undefined && other !== piped)
    throw new UsageError(`-f ${other}: only one compose file can come from a pipe. Save the others as files`);
  return {
    file: file.map((path) => (path === piped ? '-' : path)),
    stdin: readTextFile(piped, 'the compose file'),
  };
}

/** If any env file is a pipe, Compose gets the variables of all env files in its environment, so that their order holds. */
function variables(flags: FileFlags): { envFile?: string[]; env: NodeJS.ProcessEnv } {
  const paths = flags.envFile ?? process.env.COMPOSE_ENV_FILES?.split(',').filter(Boolean) ?? [];
  if (!paths.some(isPipe)) return { env: process.env };
  const files = paths.map(readEnvFile);
  const { variables: env, warnings } = withDotEnv(definedOnly(process.env), files);
  for (const warning of warnings) printNote(warning);
  // Without any env file, Compose would read `.env`.
  return { envFile: [devNull], env };
}
