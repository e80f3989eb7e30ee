/** shoal compose: runs a Docker Compose project as a stack. */

import type { Command } from 'commander';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { shellLine } from '../../../proto/syntax/shell-line.ts';
import { type Context, collect } from '../../client/command-context.ts';
import { recommendWith } from '../../output/output.ts';
import { addHints } from '../docker-command-hints.ts';
import { addAttach } from './attach.ts';
import type { ProjectFlags } from './compose-plugin.ts';
import { addCp } from './cp.ts';
import { addDown } from './down.ts';
import { addExec } from './exec.ts';
import { addLifecycleCommands } from './lifecycle.ts';
import { addLogs } from './logs.ts';
import { addBuildAndPull } from './next-images.ts';
import { addPs } from './ps.ts';
import { addReports } from './reports.ts';
import { addRun } from './run.ts';
import { addUp } from './up.ts';

const missingCommands = {
  rollback: `"${shoal} stack rollback --to NUMBER PROJECT" returns to an earlier deploy; "${shoal} stack history PROJECT" lists the numbers`,
  rm: `"${shoal} compose down SERVICE" removes a service and its containers`,
  pause: `"${shoal} compose stop" stops the containers, and keeps their files`,
  unpause: `"${shoal} compose start" starts stopped containers`,
  scale: `"${shoal} compose up -d --scale SERVICE=NUMBER" sets the number of replicas`,
  port: `"${shoal} compose ps" shows the published ports`,
  wait: `"${shoal} compose run SERVICE" runs a container, and exits with its exit code`,
};

export function addComposeCommands(program: Command, context: Context): void {
  const compose = program
    .command('compose')
    .description('run a Docker Compose project as a stack')
    .enablePositionalOptions()
    .option(
      '-f, --file <path>',
      'path to a compose file, or - for standard input; repeat to merge files',
      collect,
    )
    .option('-p, --project-name <name>', 'name of the project and of its stack')
    .option('--env-file <path>', 'read variables from this file instead of .env; may be repeated', collect)
    .option('--profile <name>', 'enable a profile; may be repeated', collect)
    .option(
      '--project-directory <path>',
      'base of relative paths (default: the directory of the first compose file)',
    );
  compose.hook('preAction', () =>
    recommendWith({ project: shellLine(wordsOf(compose.opts<ProjectFlags>())) }),
  );
  addUp(compose, context);
  addDown(compose, context);
  addPs(compose, context);
  addLogs(compose, context);
  addExec(compose, context);
  addAttach(compose, context);
  addRun(compose, context);
  addLifecycleCommands(compose, context);
  addCp(compose, context);
  addReports(compose, context);
  addBuildAndPull(compose, context);
  addHints(compose, missingCommands);
}

function wordsOf({ file, projectName, envFile, profile, projectDirectory }: ProjectFlags): string[] {
  const flags = {
    '-f': file,
    '-p': projectName,
    '--env-file': envFile,
    '--profile': profile,
    '--project-directory': projectDirectory,
  };
  return Object.entries(flags).flatMap(([flag, values = []]) =>
    [values].flat().flatMap((value) => [flag, value]),
  );
}
