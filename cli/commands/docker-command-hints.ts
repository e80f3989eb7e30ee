/**
 * Hints for docker's container commands, which `shoal` lacks because the cluster deals in tasks. Each such command fails with a
 * message that names the closest `shoal` command and the `docker` command.
 */
import type { Command } from 'commander';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { UsageError } from '../usage-error.ts';

/** Maps each docker command to the closest `shoal` command and its description. */
const nearest: Readonly<Record<string, string>> = {
  ps: `"${shoal} service ps SERVICE", "${shoal} stack ps STACK" and "${shoal} node ps NODE" list tasks`,
  logs: `"${shoal} service logs SERVICE" shows the logs of tasks on all nodes`,
  exec: `"${shoal} task exec TASK COMMAND" runs a command in a task on any node`,
  run: `"${shoal} service create IMAGE" runs an image in the cluster`,
};

export function addDockerHints(program: Command): void {
  addHints(program, nearest, (word) => `"docker ${word}" is for this node's containers`);
}

/** Adds hidden commands that only fail with a hint and a description of docker's command. */
export function addHints(
  parent: Command,
  hints: Readonly<Record<string, string>>,
  aboutDocker?: (word: string) => string,
): void {
  for (const [word, ours] of Object.entries(hints)) {
    parent
      .command(word, { hidden: true })
      .description(ours)
      // With the help option off, --help prints the hint too.
      .helpOption(false)
      .argument('[words...]')
      .allowUnknownOption()
      .passThroughOptions()
      .action(() => {
        throw new UsageError(
          `unknown command '${word}': ${ours}${aboutDocker ? `; ${aboutDocker(word)}` : ''}`,
        );
      });
  }
}
