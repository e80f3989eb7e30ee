/** Generates the reference for the commands of `shoal` and the settings of `shoald` from their help texts. */
import type { Command } from 'commander';
import { makeProgram as makeClient } from '../../cli/commands/commands.ts';
import { examples } from '../../cli/commands/examples.ts';
import { makeProgram as makeDaemon } from '../../cli/daemon/daemon-flags.ts';
import { code, page, plain, table } from './markdown.ts';

export function commandsPage(): string {
  return page(
    'Commands',
    '`shoal COMMAND --help` prints the same text. A command exits with 0 when it succeeds, with 1 when it fails, and with 2 when its usage is wrong.',
    "On a terminal, a command that has been silent for a second shows what it waits for. It doesn't in a pipeline, with `--quiet` or `--follow`, or with `TERM=dumb`.",
    ...sections(makeClient(), ['shoal']),
  );
}

export function daemonPage(): string {
  return page(
    'Daemon settings',
    '`shoald` reads its settings from its command line and from `/etc/shoal/shoald.json`. The command line wins. The keys of the file are the flags without `--`, and a flag that can be repeated takes a list:',
    '    { "advertise-addr": "10.77.0.11", "host": ["unix:///run/shoal/shoal.sock", "tcp://0.0.0.0:2376"] }',
    '`--config-file`, `--check-config` and `--version` are only flags. After a change, run `shoald --check-config` and `systemctl restart shoald`. [`shoal swarm update`](commands.md#shoal-swarm-update) changes the settings of the whole cluster.',
    ...flagTables(makeDaemon()),
  );
}

/** Returns the Markdown sections for a command and its subcommands. */
function sections(command: Command, path: readonly string[]): string[] {
  const help = command.createHelp();
  const below = help.visibleCommands(command).filter((one) => one.name() !== 'help');
  const link = (one: Command) => `[${code(one.name())}](#${[...path, one.name()].join('-')})`;
  const shown = examples[path.slice(1).join(' ')]?.map((one) => `# ${one.comment}\n${one.command}`);
  return [
    `${path.length > 2 ? '###' : '##'} ${path.join(' ')}`,
    `${plain(command.description()).replace(/^./, (letter) => letter.toUpperCase())}.`,
    `\`\`\`\n${[help.commandUsage(command), ...(shown ?? [])].join('\n\n')}\n\`\`\``,
    ...tables('argument', help.visibleArguments(command), (one) => [
      code(one.name()),
      plain(help.argumentDescription(one)),
    ]),
    ...flagTables(command),
    ...tables(
      'command',
      below,
      (one) => [link(one), plain(one.description())],
      (one) => one.helpGroup(),
    ),
    ...below.flatMap((one) => sections(one, [...path, one.name()])),
  ];
}

function flagTables(command: Command): string[] {
  const help = command.createHelp();
  return tables(
    'flag',
    help.visibleOptions(command).filter((one) => one.long !== '--help'),
    (one) => [code(one.flags), plain(help.optionDescription(one))],
    (one) => one.helpGroupHeading,
  );
}

/** Returns one table for each group in the help text. */
function tables<T>(
  heading: string,
  items: readonly T[],
  row: (item: T) => string[],
  group: (item: T) => string | undefined = () => undefined,
): string[] {
  return [...new Set(items.map(group))].flatMap((name) => [
    name ? `**${name}**` : '',
    table([heading, 'description'], items.filter((one) => group(one) === name).map(row)),
  ]);
}
