/** shoal service run: runs a one-off container of a service, attached to this process. `compose run` shares the flags and the run. */

import { constants } from 'node:os';
import type { Duplex } from 'node:stream';
import { type Command, Option } from 'commander';
import { type OneOffOverrides, oneOffLeaseMs } from '../../../proto/api/services.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { hasRunningContainer, isActive, isTerminal } from '../../../proto/objects/task-state.ts';
import { defaultRestartGraceMs } from '../../../proto/options/cluster-settings.ts';
import { ignoring, isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { poll } from '../../../proto/runtime/runtime.ts';
import { splitWords } from '../../../proto/syntax/command-line.ts';
import type { Context } from '../../client/command-context.ts';
import { parseDetachKeys } from '../../client/detach-keys.ts';
import { waitingFor } from '../../client/waiting-line.ts';
import { printNote } from '../../output/output.ts';
import { fetchTasks, type ListedTask } from '../../output/task-table.ts';
import { refuseFlags } from '../../usage-error.ts';
import { connectToRun } from './run-connection.ts';
import { attach, type ExecFlags, envOption, noTtyOption, variablesOf } from './task-exec.ts';

export interface RunFlags extends ExecFlags {
  readonly entrypoint?: string;
}

const pollMs = 50;
const renewMs = oneOffLeaseMs / 6;
/** How long the container may find no node. The scheduler may first have to hear from the nodes which volumes they have. */
const placementMs = 15_000;
const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'] as const;

export function addRun(service: Command, context: Context): void {
  runCommand(service).action((Service: string, words: string[], flags: RunFlags) =>
    runOneOff(context, { Service }, words, flags),
  );
}

export function runCommand(parent: Command): Command {
  const command = parent
    .command('run')
    .description(
      "run a one-off container with a service's image, settings and volumes, and remove it afterwards",
    )
    .argument('<service>')
    .argument('[command...]', "the program and its arguments (default: the service's command)")
    .passThroughOptions()
    .option('--entrypoint <command>', 'override the entrypoint of the image')
    .option(...envOption)
    .option(...noTtyOption)
    .option('-u, --user <user>', 'username or UID (format: NAME|UID[:GROUP|GID])')
    .option('-w, --workdir <folder>', 'working directory inside the container')
    .addOption(new Option('--no-TTY').implies({ tty: false }).hideHelp());
  // These flags are accepted, because they describe what happens anyway.
  for (const flag of ['--rm', '-i, --interactive', '-t', '--quiet-pull'])
    command.addOption(new Option(flag).hideHelp());
  refuseFlags(
    command,
    ['-d, --detach', '--name <name>'],
    'is not supported, because the container ends with this command: run it in tmux, or add a service with deploy.mode replicated-job',
  );
  refuseFlags(
    command,
    ['-p, --publish <port>', '-P, --service-ports', '--use-aliases', '-v, --volume <mount>'],
    'is not supported for a one-off container: add a service that has this setting',
  );
  return command;
}

/** Runs the container, and exits with its status. `source` is a deployed service, or a compiled spec with the credentials for its image. */
export async function runOneOff(
  context: Context,
  source: { readonly Service: string } | { readonly Spec: ServiceSpec },
  words: readonly string[],
  flags: RunFlags,
  headers: Record<string, string> = {},
): Promise<void> {
  const client = context.client();
  const tty = flags.tty === true && process.stdin.isTTY === true && process.stdout.isTTY === true;
  const Overrides: OneOffOverrides = {
    // An empty list would mean the image's entrypoint. Engines read one empty word as no entrypoint.
    ...(flags.entrypoint !== undefined && {
      Command: flags.entrypoint ? splitWords(flags.entrypoint) : [''],
    }),
    ...(words.length > 0 && { Args: [...words] }),
    ...(flags.user && { User: flags.user }),
    ...(flags.workdir && { Dir: flags.workdir }),
    Env: variablesOf(flags),
    TTY: tty,
    OpenStdin: true,
  };
  const { ID } = await client.post<{ ID: string }>('/services/run', { ...source, Overrides }, {}, headers);
  const remove = () => client.delete(`/services/${ID}`);
  // A second signal ends this process at once. The job is then removed when its lease expires.
  const onSignal = (signal: (typeof signals)[number]) =>
    void remove()
      .catch(() => undefined)
      .then(() => process.exit(128 + constants.signals[signal]));
  for (const signal of signals) process.once(signal, onSignal);
  // A failed renewal is repeated in time, for example after an election.
  const renew = () => {
    void client.post(`/services/${ID}/lease`).catch(() => undefined);
    renewal = context.clock.after(renewMs, renew);
  };
  let renewal = context.clock.after(renewMs, renew);
  try {
    process.exitCode = await attachAndStart(
      context,
      await waitingFor('the container', preparedTask(context, ID)),
      tty,
    );
  } finally {
    renewal.cancel();
    await remove().catch((error: unknown) => {
      // The container's result is more important than this error, and the managers remove the job by themselves.
      if (isShoalError(error, 'not-found'))
        printNote(
          `The container was removed by another command, or because the managers did not hear from this client for ${oneOffLeaseMs / 1000} s.`,
        );
    });
    for (const signal of signals) process.off(signal, onSignal);
  }
}

/** Waits until the job's container exists. */
async function preparedTask(context: Context, serviceId: string): Promise<ListedTask> {
  const { clock } = context;
  const startMs = clock.monotonicMs();
  let answeredMs = startMs;
  let shown = '';
  const prepared = await poll({ clock, everyMs: pollMs }, async () => {
    const tasks = await fetchTasks(context.client(), [`service=${serviceId}`]).catch((error: unknown) => {
      if (!isOutage(error) || clock.monotonicMs() - answeredMs > defaultRestartGraceMs) throw error;
    });
    if (!tasks) return undefined;
    answeredMs = clock.monotonicMs();
    const [task] = tasks;
    if (!task) return undefined;
    const { State, Err = '' } = task.Status;
    if (State === 'ready' && isActive(task)) return task;
    const waitedMs = clock.monotonicMs() - startMs;
    if (isTerminal(State) || !isActive(task) || (State === 'pending' && waitedMs > placementMs))
      throw notStarted(task);
    if (Err !== '' && Err !== shown && waitedMs > 2_000) {
      printNote(Err);
      shown = Err;
    }
    return undefined;
  });
  return prepared!;
}

/** Whether the error may be due to a manager that restarts, or to an election. */
function isOutage(error: unknown): boolean {
  return isShoalError(error) && error.httpStatus === 503;
}

function notStarted({ Status }: ListedTask): ShoalError {
  return new ShoalError('failed-precondition', `the container can't start: ${Status.Err || Status.Message}`);
}

async function attachAndStart(context: Context, { ID }: ListedTask, tty: boolean): Promise<number> {
  const connection = await connectToRun(context, ID, tty);
  const { stream } = connection;
  const resize = () => connection.resize();
  try {
    const started = start(context, ID, stream).then(() => tty && resize());
    // The engine doesn't end the stream of a container that the agent refuses to start.
    started.catch(() => stream.destroy());
    await attach(stream, { tty, interactive: true }, parseDetachKeys(''), resize);
    await started;
    return await connection.exitCode();
  } finally {
    stream.destroy();
  }
}

/** Starts the task, and waits until its container has started. */
async function start(context: Context, id: string, stream: Duplex): Promise<void> {
  const client = context.client();
  const hasStarted = async () => {
    const task = await client.get<ListedTask>(`/tasks/${id}`);
    const { State, IsStartFailure } = task.Status;
    if (IsStartFailure || State === 'rejected') throw notStarted(task);
    if (hasRunningContainer(task) || State === 'complete' || State === 'failed') return true;
    if (!isActive(task)) throw notStarted(task);
    if (task.DesiredState === 'ready') await client.post(`/tasks/${id}/start`).catch(ignoring('conflict'));
    return false;
  };
  await poll({ clock: context.clock, everyMs: pollMs }, () =>
    hasStarted().catch((error: unknown) => {
      if (!isOutage(error)) throw error;
      // The container may be running well. The stream fails if the outage lasts too long.
      return stream.destroyed;
    }),
  );
}
