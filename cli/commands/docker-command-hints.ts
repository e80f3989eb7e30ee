/**
 * Hints for docker's commands about containers, which belong to the engine, while the cluster has tasks. Each is refused with
 * the nearest command of `shoal`, and with docker's own.
 */
import type { Command } from 'commander';
import { UsageError } from '../usage-error.ts';

/** Docker's command → the nearest one of ours, and what it does. */
const nearest: Readonly<Record<string, string>> = {
  ps: '"shoal service ps SERVICE", "shoal stack ps STACK" and "shoal node ps NODE" list tasks',
  logs: '"shoal service logs SERVICE" shows the logs of tasks on all nodes',
  exec: '"shoal task exec TASK COMMAND" runs a command in a task on any node',
  run: '"shoal service create IMAGE" runs an image in the cluster',
};

export function addDockerHints(program: Command): void {
  addHints(program, nearest, (word) => `"docker ${word}" is for this node's containers`);
}

/** Adds commands that are refused with their hint and with what docker's command is for. No help lists them. */
export function addHints(
  parent: Command,
  hints: Readonly<Record<string, string>>,
  aboutDocker: (word: string) => string,
): void {
  for (const [word, ours] of Object.entries(hints)) {
    parent
      .command(word, { hidden: true })
      .description(ours)
      // Without it, --help is answered by the hint too.
      .helpOption(false)
      .argument('[words...]')
      .allowUnknownOption()
      .action(() => {
        throw new UsageError(`unknown command '${word}': ${ours}; ${aboutDocker(word)}`);
      });
  }
}
