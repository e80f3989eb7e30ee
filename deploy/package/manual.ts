/** Pure functions that generate roff manual pages from the programs' help texts. */
import type { Command } from 'commander';

/** A manual page's file name, such as `shoal-service.1`, and its text. */
export interface ManualPage {
  readonly file: string;
  readonly text: string;
}

/** Returns one page for the program, and one page for each group of commands. */
export function manualPages(program: Command, version: string): ManualPage[] {
  const groups = visibleCommands(program).filter((command) => command.commands.length > 0);
  const others = groups.map((group) => pageNameOf(group));
  return [program, ...groups].map((command) => ({
    file: `${pageNameOf(command)}.1`,
    text: pageOf(command, version, command === program ? others : [pageNameOf(program)]),
  }));
}

function pageOf(command: Command, version: string, related: readonly string[]): string {
  const name = pageNameOf(command);
  const isGroup = command.parent !== null;
  const sections = [
    `.TH "${name.toUpperCase()}" "1" "" "Shoal ${version}"`,
    `.SH NAME\n${roff(name)} \\- ${roff(command.description())}`,
    `.SH SYNOPSIS\n${synopsisOf(command)}`,
    optionsSection(command),
    '.SH COMMANDS',
    ...visibleCommands(command).map((one) =>
      isGroup || one.commands.length === 0 ? commandSection(one) : summary(one),
    ),
    ...(related.length > 0
      ? [`.SH SEE ALSO\n${related.map((page) => `.BR ${roff(page)} (1)`).join(',\n')}`]
      : []),
  ];
  return `${sections.filter((text) => text !== '').join('\n')}\n`;
}

function optionsSection(command: Command): string {
  const text = optionList(command);
  return text === '' ? '' : `.SH OPTIONS\n${text}`;
}

function commandSection(command: Command): string {
  return [`.SS ${synopsisOf(command)}`, `${roff(command.description())}.`, optionList(command)]
    .filter((text) => text !== '')
    .join('\n');
}

/** Formats the summary of a command that has its own page. */
function summary(command: Command): string {
  return `.TP\n.B ${roff(command.name())}\n${roff(command.description())}; see ${roff(pageNameOf(command))}(1)`;
}

function optionList(command: Command): string {
  const help = command.createHelp();
  return help
    .visibleOptions(command)
    .filter((option) => option.long !== '--help')
    .map((option) => `.TP\n.B ${roff(option.flags)}\n${roff(help.optionDescription(option))}`)
    .join('\n');
}

function synopsisOf(command: Command): string {
  return roff(command.createHelp().commandUsage(command));
}

function visibleCommands(command: Command): Command[] {
  return command
    .createHelp()
    .visibleCommands(command)
    .filter((one) => one.name() !== 'help');
}

function pageNameOf(command: Command): string {
  return command.parent ? `${pageNameOf(command.parent)}-${command.name()}` : command.name();
}

/** Escapes text so that roff shows it literally. */
function roff(text: string): string {
  return text
    .replaceAll('\\', '\\e')
    .replaceAll('-', '\\-')
    .replace(/^([.'])/gm, '\\&$1');
}
