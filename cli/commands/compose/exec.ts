/** shoal compose exec: runs a command in a service's container on any node. */
import { type Command, Option } from 'commander';
import type { Context } from '../../client/command-context.ts';
import { type ExecFlags, envOption, execInTask, noTtyOption } from '../service/task-exec.ts';
import { fetchReplicas, notRunning, parseIndex } from './stack-state.ts';

export function addExec(compose: Command, context: Context): void {
  compose
    .command('exec')
    .description('execute a command in a running container of a service')
    .argument('<service>')
    .argument('<command...>', 'the program and its arguments')
    .passThroughOptions()
    .option('-d, --detach', 'run the command in the background')
    .option(...envOption)
    .option('--index <number>', 'number of the replica (default: the first running replica)', parseIndex)
    .option(...noTtyOption)
    .option('--privileged', 'give extended privileges to the command (see swarm update --allow-privileges)')
    .option('-u, --user <user>', 'username or UID (format: NAME|UID[:GROUP|GID])')
    .option('-w, --workdir <folder>', 'working directory inside the container')
    // Compose accepts these two flags of `docker exec`, although both are on by default.
    .addOption(new Option('-i, --interactive').default(true).hideHelp())
    .addOption(new Option('-t').hideHelp())
    .addOption(new Option('--no-TTY').implies({ tty: false }).hideHelp())
    .action(async (name: string, words: string[], flags: ExecFlags & { readonly index?: number }) => {
      const { service, replicas } = await fetchReplicas(context, compose.opts(), name, flags.index);
      const running = replicas.find(({ state }) => state === 'running');
      if (!running) {
        throw notRunning(service);
      }
      const tty = flags.tty === true && process.stdin.isTTY === true && process.stdout.isTTY === true;
      await execInTask(context, running.task.ID, words, { ...flags, tty });
    });
}
