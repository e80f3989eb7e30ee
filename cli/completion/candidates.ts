/** Computes the completions for a `shoal` command line: commands, flags, or the names of objects. Pure. */
import type { Command, Option } from 'commander';

/** A kind of object whose names the daemon or this machine knows. */
export type NamedKind =
  'services' | 'nodes' | 'stacks' | 'secrets' | 'configs' | 'networks' | 'volumes' | 'contexts';

export type Completion =
  | { readonly kind: 'words'; readonly words: readonly string[] }
  | { readonly kind: 'names'; readonly of: NamedKind }
  /** No candidates: the word is a path, which the shell completes itself, or can't be predicted. */
  | { readonly kind: 'none' };

const none: Completion = { kind: 'none' };
const kindOfArgument: Readonly<Record<string, NamedKind>> = {
  service: 'services',
  'service|task': 'services',
  'service=replicas': 'services',
  node: 'nodes',
  stack: 'stacks',
  volume: 'volumes',
  context: 'contexts',
};
const kindOfNoun: Readonly<Record<string, NamedKind>> = {
  secret: 'secrets',
  config: 'configs',
  network: 'networks',
};

/** Returns the completions for the last of `words`, which are the words after the program's name. */
export function complete(program: Command, words: readonly string[]): Completion {
  const before = words.slice(0, -1);
  const last = words.at(-1) ?? '';
  let command = program;
  let operands = 0;
  for (let at = 0; at < before.length; at += 1) {
    const word = before[at]!;
    // The words after `--` are the command line of a program that runs in a task.
    if (word === '--') return none;
    if (word.startsWith('-')) {
      const option = optionOf(command, word);
      if (!option?.required || word.includes('=')) continue;
      at += 1;
      if (at === before.length) return valuesOf(option);
      continue;
    }
    const next = operands === 0 ? commandOf(command, word) : undefined;
    if (next) command = next;
    else operands += 1;
  }
  if (last.startsWith('-')) return { kind: 'words', words: flagsOf(command) };
  if (command.commands.length > 0) return operands > 0 ? none : { kind: 'words', words: namesOf(command) };
  return operandAt(command, operands);
}

function commandOf(command: Command, word: string): Command | undefined {
  return command.commands.find((one) => one.name() === word || one.aliases().includes(word));
}

function optionOf(command: Command, word: string): Option | undefined {
  const [flag] = word.split('=');
  return optionsOf(command).find((option) => option.long === flag || option.short === flag);
}

/** The visible options of a command, with --help. */
function optionsOf(command: Command): readonly Option[] {
  return command.createHelp().visibleOptions(command);
}

function valuesOf(option: Option): Completion {
  if (option.flags.endsWith('<node>')) return { kind: 'names', of: 'nodes' };
  if (option.flags.endsWith('<context>')) return { kind: 'names', of: 'contexts' };
  if (option.long === '--route-certificate') return { kind: 'names', of: 'secrets' };
  return option.argChoices ? { kind: 'words', words: option.argChoices } : none;
}

function flagsOf(command: Command): string[] {
  return optionsOf(command).map((option) => option.long ?? option.short ?? '');
}

function namesOf(command: Command): string[] {
  return command
    .createHelp()
    .visibleCommands(command)
    .map((one) => one.name());
}

/** Returns the completion for the argument at `position`. A command's last argument may be repeated. */
function operandAt(command: Command, position: number): Completion {
  const known = command.registeredArguments;
  const argument = known[position] ?? (known.at(-1)?.variadic ? known.at(-1) : undefined);
  if (!argument) return none;
  if (argument.argChoices) return { kind: 'words', words: argument.argChoices };
  if (argument.name() === 'role') return { kind: 'words', words: ['worker', 'manager'] };
  const noun = command.parent?.name() ?? '';
  // A project's services have different names in the cluster, so the daemon's names don't apply.
  if (noun === 'compose') return none;
  const isNew = command.name() === 'create';
  const kind = kindOfArgument[argument.name()] ?? (argument.name() === 'name' ? kindOfNoun[noun] : undefined);
  return kind && !isNew ? { kind: 'names', of: kind } : none;
}
