/** shoal compose attach: connects this process to the program of a service's running container on any node. */
import type { Command } from 'commander';
import type { AttachSession } from '../../../proto/api/services.ts';
import { isUpgraded } from '../../../proto/rpc/upgraded.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { ApiClient } from '../../client/api-client.ts';
import type { Context } from '../../client/command-context.ts';
import { parseDetachKeys } from '../../client/detach-keys.ts';
import { printNote } from '../../output/output.ts';
import type { ListedTask } from '../../output/task-table.ts';
import { UsageError } from '../../usage-error.ts';
import { attach, exitCodeOf, sendSize, startSession } from '../service/task-exec.ts';
import { fetchReplicas, notRunning, parseIndex } from './stack-state.ts';

interface Flags {
  readonly detachKeys?: string;
  readonly index?: number;
  readonly sigProxy: boolean;
  readonly stdin: boolean;
}

/** Unlike Compose's list, this one lacks SIGWINCH: resizing a window would shut down a server such as Apache. */
const proxiedSignals = [
  'SIGHUP',
  'SIGINT',
  'SIGQUIT',
  'SIGTERM',
  'SIGUSR1',
  'SIGUSR2',
  'SIGALRM',
  'SIGTSTP',
  'SIGCONT',
] as const;

export function addAttach(compose: Command, context: Context): void {
  compose
    .command('attach')
    .description("attach standard input, output and error to a service's running container")
    .argument('<service>')
    .option('--detach-keys <keys>', 'key sequence for detaching (default ctrl-p,ctrl-q)')
    .option('--index <number>', 'number of the replica (default: the first running replica)', parseIndex)
    .option('--no-stdin', 'do not attach standard input')
    .option('--sig-proxy', 'pass signals on to a container without a TTY (=false: Ctrl-C detaches)', true)
    .action(async (name: string, flags: Flags) => {
      const { service, replicas } = await fetchReplicas(context, compose.opts(), name, flags.index);
      const running = replicas.find(({ state }) => state === 'running');
      if (!running) throw notRunning(service);
      process.exitCode = await attachToTask(context.client(), running.task, flags);
    });
}

/** Resolves with the container's exit code. */
async function attachToTask(client: ApiClient, task: ListedTask, flags: Flags): Promise<number> {
  const { TTY: tty = false, OpenStdin = false } = task.Spec.ContainerSpec;
  const { detachKeys = '' } = flags;
  const keys = parseDetachKeys(detachKeys);
  if (tty && flags.stdin && !process.stdin.isTTY)
    throw new UsageError(
      'cannot attach stdin to a TTY-enabled container because stdin is not a terminal: add --no-stdin',
    );
  if (!isUpgraded(await client.release()))
    throw new ShoalError('not-supported', 'attach needs a newer shoald on this manager (docs/upgrade.md)');
  const { Id } = await client.post<AttachSession>(`/tasks/${task.ID}/attach`, undefined, { detachKeys });
  const connection = await startSession(client, Id, { tty });
  const signals = flags.sigProxy && !tty ? proxiedSignals : [];
  const sendSignal = (signal: string) =>
    void client
      .post(`/containers/${task.ID}/kill`, undefined, { signal })
      .catch((error: unknown) => printNote(`${signal} was not passed on: ${messageOf(error)}`));
  for (const signal of signals) process.on(signal, sendSignal);
  try {
    // The container's input stays open for later clients, and the node would take its end as a request to detach.
    const streams = { tty, interactive: flags.stdin && OpenStdin, keepsInputOpen: true };
    await attach(connection, streams, keys, () => sendSize(client, Id));
  } finally {
    for (const signal of signals) process.off(signal, sendSignal);
  }
  return exitCodeOf(client, Id);
}
