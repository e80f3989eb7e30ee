/**
 * Loads a database dump into staging volumes. In: the leader's request, and the dump in a staging volume. Out: staging volumes with the database's
 * files. The service's own server writes these files, in a container that nothing else can reach.
 */
import { createReadStream } from 'node:fs';
import { chmod, chown, lstat } from 'node:fs/promises';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { frames, streamNumbers } from '../../../proto/engine/stream-frames.ts';
import { isLocalVolume } from '../../../proto/options/volume-mounts.ts';
import { parseWithBytes } from '../../../proto/rpc/wire-values.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { runProgram } from '../../../proto/runtime/run-program.ts';
import { delay, untilAborted } from '../../../proto/runtime/runtime.ts';
import { takingTurns } from '../../../proto/runtime/turns.ts';
import { quotedOutput } from '../../../proto/syntax/program-output.ts';
import { dumpFile } from '../../../proto/volumes/backup-requests.ts';
import type { VolumeRequestOf, VolumeSize } from '../../../proto/volumes/requests.ts';
import { containerOf, stopGraceMs } from '../../engine/container-spec.ts';
import type { ContainerHealthCheck, ContainerState } from '../../engine/engine.ts';
import { runHealthCheck } from '../../engine/health-check.ts';
import type { WireTask } from '../../message-conversion.ts';
import type { TaskAssignment, VolumeCall, VolumeContext, VolumeHandlers } from '../handler-types.ts';
import { isEmpty, stagingDirectory } from '../transfer/data-swap.ts';
import { shellCommand, waitForExitCode, withStderr } from './dump.ts';

const probeIntervalMs = 1_000;
const longestStartMs = 300_000;
/** How long to wait for a container that declares no port and no health check. Such a container may not be a server at all. */
const undeclaredStartMs = 5_000;
const progressIntervalMs = 500;
const shownLogLines = 4;

/**
 * A check that passes when a program listens on all addresses. The PostgreSQL, MySQL and MongoDB images run a temporary server while they initialize a
 * volume. That server may pass the health check, but it listens only on a socket or on the loopback address.
 */
const listensCheck: ContainerHealthCheck = {
  command: [
    '/bin/sh',
    '-c',
    `for file in /proc/net/tcp /proc/net/tcp6; do
      while read -r _ address _ state _; do
        case $state$address in 0A${'0'.repeat(8)}:* | 0A${'0'.repeat(32)}:*) exit 0 ;; esac
      done <$file
    done; exit 1`,
  ],
  timeoutMs: 30_000,
  hasStartInterval: false,
};

type Request = VolumeRequestOf<'load-dump'>;
type Context = VolumeContext & VolumeCall<'load-dump'>;

export function loadHandlers(context: VolumeContext): VolumeHandlers<'load-dump'> {
  const inTurn = takingTurns();
  return {
    'load-dump': (request, call) =>
      inTurn(request.dump, () => load({ ...context, ...call }, request)).then(() => ({})),
  };
}

async function load(context: Context, request: Request): Promise<void> {
  const { engine, isolated, signal, progress } = context;
  if (!isolated) throw new ShoalError('not-supported', 'this node runs no containers');
  signal.throwIfAborted();
  const assignment = parseWithBytes<TaskAssignment>(request.assignment);
  const path = join(await stagingDirectory(context, request.dump), dumpFile);
  // An earlier attempt may have loaded a part of the dump, and its server may still run.
  await isolated.removeContainers(assignment.task.id ?? '');
  for (const volume of request.volumes) await makeEmpty(context, volume);
  const task = await onStagingVolumes(context, assignment.task, [
    ...request.volumes,
    ...(request.restored ?? []),
  ]);
  progress({ text: 'starting an empty server' });
  const unloaded = new Map<string, VolumeSize | undefined>();
  await isolated.run({ ...assignment, task }, signal, async (id) => {
    try {
      await untilReady(context, id);
      for (const { staging } of request.volumes)
        unloaded.set(staging, await context.volumes.measure(staging, signal));
      await feed(context, id, request.command, path);
    } finally {
      // If the server has exited, report that, because it is the cause of any other error.
      if (!signal.aborted) await runningServer(context, id);
    }
    progress({ text: 'the dump is loaded; stopping the server' });
    await engine.stop(id, stopGraceMs(task));
  });
  await requireWritten(context, request.volumes, unloaded);
}

/**
 * Empties a staging volume. The engine gives an empty volume the owner of the image's directory. For a host directory, the current owner is kept
 * instead.
 */
async function makeEmpty(context: Context, { name, staging }: Request['volumes'][number]): Promise<void> {
  const directory = await stagingDirectory(context, staging);
  await context.volumes.directories?.setStagedKind(staging, 'directory');
  const command = ['find', directory, '-xdev', '-mindepth', '1', '-delete'];
  const { status, stderr } = await runProgram(command, context, 'findutils');
  if (status !== 0) throw failure(`${directory} can't be emptied`, stderr);
  const present = await context.volumes.inspect(name);
  if (!present?.hostPath || !present.directory) return;
  const { uid, gid, mode } = await lstat(present.directory);
  await chown(directory, uid, gid);
  await chmod(directory, mode);
}

/** Mounts the staging volumes. All other volumes and host paths become read-only, so that a failed load changes nothing. */
async function onStagingVolumes(
  context: Context,
  task: WireTask,
  staged: Request['volumes'],
): Promise<WireTask> {
  const { volumes } = context;
  const container = containerOf(task);
  const mounts = (container.mounts ?? []).map(async (mount) => {
    const { type, source, target = '', readonly, volume_options } = mount;
    const { staging } = staged.find(({ targets }) => targets.includes(target)) ?? {};
    if (staging && volumes.directories?.has(staging))
      return {
        type: 'BIND' as const,
        source: await volumes.directories.stagedPath(staging),
        target,
        readonly,
      };
    if (staging) return { ...mount, source: staging };
    if (!source) return mount;
    // The engine would create a missing volume, which would then count as a copy of the data.
    const isLocal =
      type === 'VOLUME' &&
      isLocalVolume(volume_options?.driver_config?.name, volume_options?.driver_config?.options ?? {});
    return isLocal && !(await volumes.inspect(source))
      ? { ...mount, source: '' }
      : { ...mount, readonly: true };
  });
  return { ...task, spec: { ...task.spec, container: { ...container, mounts: await Promise.all(mounts) } } };
}

/** Throws an error with the last lines of the server's log when the server is not running. */
async function runningServer({ engine, signal }: Context, id: string): Promise<ContainerState> {
  const state = await engine.inspect(id);
  if (state.phase === 'running') return state;
  let log = '';
  try {
    const options = { stdout: true, stderr: true, follow: false, tail: shownLogLines };
    for await (const { data } of engine.logs(id, options, signal))
      log = withStderr(log, `${Buffer.from(data).toString().trimEnd()}\n`);
  } catch {
    // Some log drivers don't support reading.
  }
  const end = state.oomKilled ? 'ran out of memory' : `exited with status ${state.exitCode}`;
  throw failure(`the server ${end}`, log);
}

/**
 * Resolves after two probes in a row have passed, because a server may listen a moment before it accepts clients. It also resolves on a timeout, so that
 * the load command is still tried: the health check may need the data, or the server may use only a socket.
 */
async function untilReady(context: Context, id: string): Promise<void> {
  const { engine, clock, signal, progress } = context;
  const { healthCheck, exposesPorts } = await runningServer(context, id);
  const checks = [healthCheck ?? [], exposesPorts || !healthCheck ? listensCheck : []].flat();
  const limitMs = healthCheck || exposesPorts ? longestStartMs : undeclaredStartMs;
  const startedMs = clock.monotonicMs();
  for (let passes = 0; clock.monotonicMs() - startedMs < limitMs;) {
    passes += 1;
    for (const check of checks) {
      if ((await untilAborted(runHealthCheck(engine.execs, id, check, clock), signal)).hasPassed) continue;
      progress({
        text: `waiting for the server to ${check === listensCheck ? 'open its port' : 'pass its health check'}`,
      });
      passes = 0;
      break;
    }
    if (passes === 2) return;
    await untilAborted(delay(clock, probeIntervalMs), signal);
  }
}

async function feed(context: Context, containerId: string, command: string, path: string): Promise<void> {
  const { engine, clock, signal, progress } = context;
  const file = await lstat(path).catch(() => undefined);
  // Only a regular file is accepted, because a symlink could point to a file on the host.
  if (!file?.isFile()) throw failure(`the snapshot has no file "${dumpFile}"`);
  const id = await engine.execs.create(containerId, { ...shellCommand(command), stdin: true });
  const stream = await engine.execs.start(id, false);
  const input = createReadStream(path);
  const report = (): void => {
    progress({ text: 'loading the dump', bytes: input.bytesRead, totalBytes: file.size });
    timer = clock.after(progressIntervalMs, report);
  };
  let timer = clock.after(0, report);
  let stderr = '';
  const readOutput = async (): Promise<void> => {
    for await (const { stream: number, data } of frames(stream))
      if (number !== streamNumbers.stdout) stderr = withStderr(stderr, data.toString());
  };
  let readError: Error | undefined;
  input.once('error', (error) => {
    readError = error;
    stream.destroy();
  });
  input.pipe(stream);
  try {
    // The connection breaks if the command exits before it has read all input. The exit code explains why.
    await untilAborted(Promise.allSettled([readOutput()]), signal);
  } finally {
    timer.cancel();
    input.destroy();
    stream.destroy();
  }
  if (readError) throw readError;
  const exitCode = await waitForExitCode(context, id);
  if (exitCode !== 0) throw failure(`the load command exited with status ${exitCode}`, stderr);
  if (!input.readableEnded) throw failure('the load command ended before it had read the whole dump', stderr);
}

/**
 * Throws if the load has not changed a staging volume although the original volume has data. The dump then doesn't stand for that
 * volume, which may have uploads.
 */
async function requireWritten(
  context: Context,
  staged: Request['volumes'],
  unloaded: ReadonlyMap<string, VolumeSize | undefined>,
): Promise<void> {
  for (const { name, staging } of staged) {
    const present = (await context.volumes.inspect(name))?.directory;
    if (present === undefined || (await isEmpty(present))) continue;
    const isChanged = !isDeepStrictEqual(
      unloaded.get(staging),
      await context.volumes.measure(staging, context.signal),
    );
    if (isChanged && !(await isEmpty(await stagingDirectory(context, staging)))) continue;
    throw failure(
      `loading the dump wrote nothing to volume ${name}, so the restore would erase the volume's files`,
    );
  }
}

function failure(what: string, output = ''): ShoalError {
  const text = output.trim().replaceAll('\n', '; ');
  return new ShoalError('failed-precondition', `${what}${quotedOutput(text)}`);
}
