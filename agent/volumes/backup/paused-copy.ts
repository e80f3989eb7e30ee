/**
 * Makes a point-in-time copy of volumes in two passes: first while their writers run, then while all writers are paused. The copy
 * is crash-consistent, so databases can recover from it.
 */
import { join } from 'node:path';
import { ignoring, ShoalError } from '../../../proto/runtime/errors.ts';
import { runProgram } from '../../../proto/runtime/run-program.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { formatDurationMs } from '../../../proto/syntax/duration.ts';
import type { EnginePauses } from '../../engine/engine.ts';
import type { VolumeContainer } from '../../engine/engine-volumes.ts';
import { flushFileSystem, withoutLinksIn } from '../transfer/programs.ts';
import { dataEntry, type RecordedData, requireSpace } from './data-directories.ts';
import type { BackupContext } from './journal.ts';

const rsync = ['rsync', '-aHAXSx', '--numeric-ids', '--delete'];
/** rsync's exit codes for files that changed or vanished while they were read. */
const changedStatuses = [23, 24];
/** The fraction by which the data may grow during the copy. */
const growth = 0.2;
const startWaitMs = 60_000;
const startPollMs = 500;

interface Copy extends RecordedData {
  /** An empty directory, in which the copy is created as `_data`. A single file keeps its name. */
  readonly staging: string;
}

interface PauseLimit {
  readonly maxPauseMs: number;
  /** What the user can do if the time is too short. */
  readonly remedy: string;
}

/**
 * The first pass for one volume. It leaves room for the second pass, which writes the new version of a file beside the old version. Returns that room,
 * which is at least `spareBytes`.
 */
export async function copyWhileRunning(context: BackupContext, copy: Copy, spareBytes = 0): Promise<number> {
  const { volumes, signal } = context;
  const bytes = (await volumes.measure(copy.name, signal))?.diskBytes ?? 0;
  const spare = await largestFileBytes(context, copy, Math.max(spareBytes, bytes * growth));
  const remedy = ', or use the label shoal.backup.dump';
  await requireSpace(copy.staging, bytes + spare, `the local copy of volume ${copy.name}`, remedy);
  // Flush first, so that the disk has little to write back during the pause.
  await flushFileSystem(copy.directory, signal);
  await copyOnce(context, copy, 'first');
  return spare;
}

/** The second pass, for which the writers of the volumes in `paused` are paused. Returns the length of the pause. */
export function completeWithPause(
  context: BackupContext,
  copies: readonly Copy[],
  paused: readonly string[],
  maxPauseMs: number,
): Promise<number> {
  const remedy = 'raise the label shoal.backup.max-pause, or use shoal.backup.dump';
  return withWritersPaused(context, paused, { maxPauseMs, remedy }, async (signal) => {
    for (const copy of copies) await copyOnce({ ...context, signal }, copy, 'last');
  });
}

/** Runs `work` while no container can write to the volumes `names`. Returns the length of the pause. */
export async function withWritersPaused(
  context: BackupContext,
  names: readonly string[],
  limit: PauseLimit,
  work: (signal: AbortSignal) => Promise<void>,
): Promise<number> {
  const { engine, journal, signal } = context;
  const { pauses } = engine;
  if (!pauses) throw new ShoalError('not-supported', 'the engine of this node can’t pause containers');
  const writers = await startedWriters(context, names);
  const started = writers.filter(({ phase }) => phase === 'running').map(({ id }) => id);
  return journal.inTurnFor(started, async () => {
    signal.throwIfAborted();
    const running: string[] = [];
    // Skip containers that the user has paused, so that they stay paused after the copy.
    for (const id of started) if (!(await pauses.isPaused(id))) running.push(id);
    const exits = await lastExits(context, writers);
    const checkedWork = async (workSignal: AbortSignal): Promise<void> => {
      await work(workSignal);
      await requireNoOtherWriter(context, pauses, names, writers, exits);
    };
    if (running.length === 0) return checkedWork(signal).then(() => 0);
    return journal.withPaused(running, () => whilePaused(pauses, running, limit, signal, checkedWork));
  });
}

/** Returns the disk space that the largest file uses, but at least `minimum`. */
async function largestFileBytes(
  { clock, signal }: BackupContext,
  { directory }: Copy,
  minimum: number,
): Promise<number> {
  const tests = ['-xdev', '-ignore_readdir_race', '-type', 'f', '-size', `+${Math.floor(minimum)}c`];
  const command = ['find', '-H', directory, ...tests, '-printf', '%k\\n'];
  const { stdout } = await runProgram(command, { clock, signal }, 'findutils');
  return stdout
    .split('\n')
    .reduce((largest, kibibytes) => Math.max(largest, Number(kibibytes) * 1024), minimum);
}

async function whilePaused(
  pauses: EnginePauses,
  containerIds: readonly string[],
  { maxPauseMs, remedy }: PauseLimit,
  signal: AbortSignal,
  work: (signal: AbortSignal) => Promise<void>,
): Promise<number> {
  const tooLong = new ShoalError(
    'timeout',
    `the copy did not finish within the maximum pause of ${formatDurationMs(maxPauseMs)}: ${remedy}`,
  );
  const pause = await pauses.pause(containerIds, maxPauseMs);
  const resumed = new AbortController();
  void pause.ended.then(() => resumed.abort(tooLong));
  signal.addEventListener('abort', pause.end, { once: true });
  const failure = await work(AbortSignal.any([signal, resumed.signal])).catch((error: unknown) => error);
  signal.removeEventListener('abort', pause.end);
  pause.end();
  const { isInTime, pausedMs } = await pause.ended;
  signal.throwIfAborted();
  if (!isInTime) throw tooLong;
  if (failure !== undefined) throw failure;
  return pausedMs;
}

async function copyOnce({ clock, signal }: BackupContext, copy: Copy, pass: 'first' | 'last'): Promise<void> {
  // The last pass compares checksums, because a write through mmap may change neither a file's size nor its mtime.
  const comparison = pass === 'last' ? ['--checksum'] : [];
  const paths = copy.isFile
    ? [copy.directory, copy.staging]
    : [`${copy.directory}/`, join(copy.staging, dataEntry)];
  const command = [...rsync, ...comparison, ...paths];
  // A running task could replace a directory with a link to the host's files.
  const wrapper = pass === 'first' ? withoutLinksIn(copy.directory) : [];
  const { status, stderr } = await runProgram(command, { clock, signal, wrapper });
  if (status === 0 || (pass === 'first' && changedStatuses.includes(status))) return;
  const code = /no space left/i.test(stderr) ? 'disk-full' : 'internal';
  const reason = stderr.split('\n').slice(-3).join('; ') || `status ${status}`;
  throw new ShoalError(code, `rsync could not copy volume ${copy.name}: ${reason}`);
}

async function writersOf({ volumes }: BackupContext, names: readonly string[]): Promise<VolumeContainer[]> {
  const writers = new Map<string, VolumeContainer>();
  for (const name of names) {
    for (const container of await volumes.containersUsing(name)) {
      if (container.isWriter) writers.set(container.id, container);
    }
  }
  return [...writers.values()];
}

/**
 * Waits until the writers have finished starting. After a pause, the engine ignores the health check's start period, so a container that starts slowly
 * would fail its check.
 */
async function startedWriters(context: BackupContext, names: readonly string[]): Promise<VolumeContainer[]> {
  const { engine, clock, signal } = context;
  const endMs = clock.monotonicMs() + startWaitMs;
  for (;;) {
    const writers = await writersOf(context, names);
    let starting: string | undefined;
    for (const { id, name, phase } of writers) {
      if (phase === 'running' && (await engine.inspect(id)).health === 'starting') starting = name;
    }
    if (starting === undefined) return writers;
    if (clock.monotonicMs() > endMs)
      throw new ShoalError(
        'timeout',
        `container ${starting} has not passed its health check yet: try again later`,
      );
    await delay(clock, startPollMs);
    signal.throwIfAborted();
  }
}

/** Returns when each exited container has exited. Nothing else shows that a container in a crash loop has run in between. */
async function lastExits({ engine }: BackupContext, containers: readonly VolumeContainer[]) {
  const exits = new Map<string, string | undefined>();
  for (const { id, phase } of containers)
    if (phase === 'ended') exits.set(id, (await engine.inspect(id).catch(ignoring('not-found')))?.finishedAt);
  return exits;
}

/** Throws when a container was started, stopped or resumed since `before`. */
async function requireNoOtherWriter(
  context: BackupContext,
  pauses: EnginePauses,
  names: readonly string[],
  before: readonly VolumeContainer[],
  exitsBefore: ReadonlyMap<string, string | undefined>,
): Promise<void> {
  const phases = new Map(before.map(({ id, phase }) => [id, phase]));
  const after = await writersOf(context, names);
  const changed = before.filter(
    ({ id, phase }) => phase === 'running' && !after.some((one) => one.id === id),
  );
  const exits = await lastExits(context, after);
  for (const container of after) {
    const { id, phase } = container;
    const isQuiet = phase !== 'running' || (await pauses.isPaused(id).catch(ignoring('not-found')));
    const hasRun = exits.get(id) !== exitsBefore.get(id);
    if (!isQuiet || hasRun || phase !== (phases.get(id) ?? 'created')) changed.push(container);
  }
  if (changed[0])
    throw new ShoalError(
      'conflict',
      `container ${changed[0].name} started or stopped during the copy: try again`,
    );
}
