/** Builds a `shoal` program from groups of commands, with the flags and settings that they share. */

import { Command, CommanderError } from 'commander';
import { defaultHost } from '../../proto/engine/socket-paths.ts';
import { packageVersion } from '../../proto/runtime/version.ts';
import { ClusterClient, type Purpose } from '../client/cluster-client.ts';
import type { Context } from '../client/command-context.ts';
import { chooseTarget } from '../client/target.ts';
import { endWaitingLine } from '../client/waiting-line.ts';
import { printNote, recommendWith, visible } from '../output/output.ts';
import { realClock } from '../runtime.ts';
import { refuseFlags, UsageError } from '../usage-error.ts';
import { arrangeHelp } from './help.ts';

const usageStatus = 2;

/** The commands that act on the node that receives them, so that they never go to another manager. See `Purpose.nodeStates`. */
const nodeCommands: Readonly<Record<string, readonly string[]>> = {
  'shoal swarm init': ['inactive'],
  'shoal swarm join': ['inactive'],
  'shoal swarm leave': ['inactive'],
  'shoal swarm unlock': ['locked'],
  'shoal backup restore': ['inactive'],
};

export type AddCommands = (program: Command, context: Context) => void;

/** Builds the command tree. Parsing a command line with it runs the command. */
export function programWith(groups: readonly AddCommands[]): Command {
  const program = new Command('shoal')
    .description('a Docker Swarm compatible cluster scheduler')
    .version(packageVersion(), '-v, --version')
    .option(
      '-H, --host <host>',
      `daemon to connect to (default: $SHOAL_HOST, the selected context, ${defaultHost} if it exists, or the host in ~/.shoal/host)`,
    )
    .option(
      '-c, --context <context>',
      'cluster to use (default: $SHOAL_CONTEXT, or that of "shoal context use")',
      onlyOneContext,
    )
    .enablePositionalOptions()
    .addHelpText('after', '\nRun "shoal COMMAND --help" for more information on a command.');
  let client: ClusterClient | undefined;
  let purpose: Purpose | undefined;
  program.hook('preAction', (_program, command) => {
    purpose = purposeOf(command);
    if (mayBeSilent(command)) endWaitingLine();
    recommendWith({ cluster: '', project: '' });
  });
  const context: Context = {
    clock: realClock,
    client: () => {
      // All requests of a command share one client, so that they reuse its connection.
      if (client) return client;
      client = new ClusterClient(chooseTarget(program.opts()), printNote, purpose);
      recommendWith({ cluster: client.flags });
      return client;
    },
  };
  for (const add of groups) add(program, context);
  for (const command of allCommands(program)) finish(command);
  return program;
}

function onlyOneContext(name: string, earlier: string | undefined): string {
  if ((earlier ?? name) !== name)
    throw new UsageError(`--context names both ${earlier} and ${name}: give one`);
  return name;
}

function purposeOf(command: Command): Purpose {
  const namesOwnNode = command.parent?.name() === 'node' && command.args.includes('self');
  return {
    isPlan: command.opts().dryRun || command.name() === 'what-if',
    nodeStates: namesOwnNode ? [] : nodeCommands[pathOf(command)],
  };
}

/** Whether the user has asked for silence, or the command runs until the user ends it. */
function mayBeSilent(command: Command): boolean {
  const { quiet, follow, stream } = command.opts();
  return quiet || follow || stream || ['dashboard', 'forward'].includes(command.name());
}

/** Applies the settings of every command: help is grouped, errors are thrown, and a hint about --help follows each error. */
function finish(command: Command): void {
  command
    .exitOverride()
    .configureOutput({ writeErr: (text) => process.stderr.write(visible(text)) })
    .enablePositionalOptions()
    .showHelpAfterError(`Run "${pathOf(command)} --help" for more information.`);
  const has = (flag: string) => command.options.some(({ long, short }) => [long, short].includes(flag));
  if (!has('--context'))
    refuseFlags(command, [`${has('-c') ? '' : '-c, '}--context <context>`], 'belongs directly after "shoal"');
  arrangeHelp(command, pathOf(command).split(' ').slice(1).join(' '));
}

function pathOf(command: Command): string {
  return command.parent ? `${pathOf(command.parent)} ${command.name()}` : command.name();
}

export function allCommands(command: Command): Command[] {
  return [command, ...command.commands.flatMap(allCommands)];
}

/** The exit status for an error: 0 when help was requested, 1 when a command failed, 2 for wrong usage. */
export function exitStatusOf(error: unknown): number {
  if (!(error instanceof CommanderError)) return error instanceof UsageError ? usageStatus : 1;
  // As in docker, a command group without a subcommand prints its help and succeeds.
  return error.exitCode === 0 || error.code === 'commander.help' ? 0 : usageStatus;
}
