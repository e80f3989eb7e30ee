/** Finds Docker Compose on this machine. Version 1 is unusable, because it prints no JSON. */
import { readFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { plainShoal } from '../../../proto/syntax/recommended-commands.ts';
import { outputOf } from '../../client/child-output.ts';
import { dockerFolder } from '../../client/contexts.ts';
import { isExecutable } from '../../client/text-files.ts';

/** The docker CLI looks here, in this order, after the user's own folders. */
const systemFolders = ['/usr/local/lib', '/usr/local/libexec', '/usr/lib', '/usr/libexec'].map(
  (folder) => `${folder}/docker/cli-plugins`,
);

/** Returns the command for Compose as a plugin of the docker CLI, or as a program on the PATH. */
export async function findCompose(): Promise<readonly string[]> {
  for (const command of [['docker', 'compose'], ['docker-compose']]) {
    const { error, stdout } = await outputOf([...command, 'version', '--short']);
    if (!error && !/^v?1\./.test(stdout)) return command;
  }
  throw new ShoalError(
    'failed-precondition',
    `${plainShoal} compose needs Docker Compose 2 or newer on this machine to read the project. Install the package docker-compose-plugin from Docker's repository, docker-compose on Debian 13, or docker-compose-v2 on Ubuntu; see https://docs.docker.com/compose/install/`,
  );
}

/** Returns the fastest command that reads a project. The plugin's own program takes a third of the time, because the docker CLI would start it twice. */
export async function findReader(): Promise<readonly string[]> {
  const program = pluginProgram();
  return program ? [program] : findCompose();
}

export function pluginProgram(): string | undefined {
  if (!programIn(process.env.PATH?.split(delimiter) ?? [], 'docker')) return undefined;
  const folders = [...extraFolders(), join(dockerFolder(), 'cli-plugins'), ...systemFolders];
  return programIn(folders, 'docker-compose');
}

function extraFolders(): string[] {
  try {
    const { cliPluginsExtraDirs = [] } = JSON.parse(
      readFileSync(join(dockerFolder(), 'config.json'), 'utf8'),
    );
    return cliPluginsExtraDirs.map(String);
  } catch {
    // The docker CLI also goes on without its settings.
    return [];
  }
}

function programIn(folders: readonly string[], name: string): string | undefined {
  return folders.map((folder) => join(folder, name)).find(isExecutable);
}
