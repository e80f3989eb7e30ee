/** shoal compose: runs a Docker Compose project as a stack. */
import type { Command } from 'commander';
import { type Context, collect } from '../../client/command-context.ts';
import { addHints } from '../docker-command-hints.ts';
import { addDown } from './down.ts';
import { addExec } from './exec.ts';
import { addLogs } from './logs.ts';
import { addPs } from './ps.ts';
import { addUp } from './up.ts';

/** Compose's subcommands that Shoal lacks, and what to use instead. */
const composeVerbs: Readonly<Record<string, string>> = {
  build: '"shoal compose up --build" builds the images and deploys them',
  config: '"shoal compose up --dry-run" shows what would be deployed',
  ls: '"shoal stack ls" lists the projects',
  pull: '"shoal compose up --pull always" deploys the current image of each tag',
  restart: '"shoal compose up --force-recreate SERVICE" replaces the containers of a service',
  run: '"shoal compose exec SERVICE COMMAND" runs a command in a running container',
  start: '"shoal compose up" starts the services',
  stop: '"shoal compose down" removes the services and keeps their volumes',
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
  addUp(compose, context);
  addDown(compose, context);
  addPs(compose, context);
  addLogs(compose, context);
  addExec(compose, context);
  addHints(compose, composeVerbs, (verb) => `"docker compose ${verb}" is for this machine's engine`);
  addHints(
    compose,
    { rollback: '"shoal stack rollback --to NUMBER PROJECT" returns to an earlier deploy' },
    () => '"shoal stack history PROJECT" lists the numbers',
  );
}
