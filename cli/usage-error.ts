/**
 * Usage errors, which make the program exit with status 2. This file also refuses the docker flags that Shoal doesn't support
 * yet, and handles switches with a value (`--force=false`), which docker accepts.
 */
import { type Command, Option } from 'commander';
import { ShoalError } from '../proto/runtime/errors.ts';
import { splitKeyValue } from '../proto/syntax/key-value.ts';

/** An error in the command line. The message names the wrong part and what to write instead. */
export class UsageError extends ShoalError {
  constructor(message: string) {
    super('invalid-argument', message);
    this.name = 'UsageError';
  }
}

/**
 * Refuses flags that the docker command supports and Shoal doesn't. `flags` are in commander's notation. In the error message, `reason` follows the
 * flag's name.
 */
export function refuseFlags(
  command: Command,
  flags: readonly string[],
  reason = 'is not supported yet',
): Command {
  for (const flag of flags) {
    const option = new Option(flag).hideHelp();
    command.addOption(option);
    command.on(`option:${option.name()}`, () => {
      throw new UsageError(`${option.long ?? option.flags} ${reason}`);
    });
  }
  return command;
}

const yes = ['1', 't', 'T', 'TRUE', 'true', 'True'];
const no = ['0', 'f', 'F', 'FALSE', 'false', 'False'];

/**
 * Rewrites `--switch=true` to `--switch`. Removes `--switch=false` and stores an explicit false on its command. The last
 * occurrence wins. Throws UsageError for any other value of a switch.
 */
export function takeSwitchValues(program: Command, words: readonly string[]): string[] {
  let kept: { word: string; turnsOn?: Option }[] = [];
  const withRest = (from: number) => [...kept.map(({ word }) => word), ...words.slice(from)];
  let command = program;
  let skipsNext = false;
  for (const [index, word] of words.entries()) {
    if (word === '--') return withRest(index);
    if (skipsNext || !word.startsWith('-')) {
      if (!skipsNext) {
        const next = command.commands.find((one) => one.name() === word || one.aliases().includes(word));
        // The words from the first argument on may be the container's command, so leave them unchanged.
        if (!next && takesContainerWords(command)) return withRest(index);
        command = next ?? command;
      }
      skipsNext = false;
      kept.push({ word });
      continue;
    }
    const [flag, value] = splitKeyValue(word, undefined);
    const option = command.options.find((one) => one.long === flag || one.short === flag);
    skipsNext = value === undefined && option?.required === true;
    if (!option || option.required || option.optional) kept.push({ word });
    else if (value === undefined || yes.includes(value)) kept.push({ word: flag, turnsOn: option });
    else if (no.includes(value)) {
      kept = kept.filter(({ turnsOn }) => turnsOn !== option);
      command.setOptionValue(option.attributeName(), option.negate);
    } else throw new UsageError(`invalid argument "${value}" for "${flag}": write true or false`);
  }
  return withRest(words.length);
}

/** Whether the words after the command's first argument belong to a container's command. */
function takesContainerWords(command: Command): boolean {
  return command.registeredArguments.some((argument) => ['command', 'args'].includes(argument.name()));
}
