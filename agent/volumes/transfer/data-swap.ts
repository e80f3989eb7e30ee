/**
 * Replaces a volume's data with a staging volume's data, and keeps replaced data as old copies. Engines can't rename volumes, so the data directories
 * are renamed. Each function resumes correctly after a crash at any point.
 */
import { mkdir, opendir, rename, unlink } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { taskIdLabel } from '../../../proto/objects/container-labels.ts';
import { isSameData, type VolumeMarker } from '../../../proto/objects/volume.ts';
import { flushDirectory } from '../../../proto/runtime/durable-file.ts';
import { ignoring, ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { oldCopyLabels, oldCopyName, stagingLabel } from '../../../proto/volumes/copy-names.ts';
import type { EngineVolume } from '../../engine/engine-volumes.ts';
import type { VolumeContext } from '../handler-types.ts';

type Context = Pick<VolumeContext, 'volumes' | 'clock'>;

export function directoryOf({ name, directory, hostPath, isFile, mirrorFolder }: EngineVolume): string {
  if (directory !== undefined) return directory;
  if (mirrorFolder)
    throw new ShoalError('unavailable', `the copy of the replicated volume ${name} is not mounted`);
  if (hostPath)
    throw new ShoalError(
      'failed-precondition',
      `the ${isFile ? 'file' : 'directory'} ${hostPath} is missing: put it back, or run "${shoal} volume restore ${name} --force"`,
    );
  throw new ShoalError(
    'not-supported',
    `shoald can't see the directory of volume ${name}. It must run as root on the engine's host; in a container, mount the engine's volume directory at the same path`,
  );
}

export async function stagingDirectory({ volumes }: Context, staging: string): Promise<string> {
  const volume = await volumes.inspect(staging);
  if (volume && stagingLabel in volume.labels) return directoryOf(volume);
  throw new ShoalError('not-found', `the staging volume ${staging} was removed`);
}

export async function activate(context: Context, name: string, staging: string, marker: VolumeMarker) {
  const { volumes } = context;
  const present = await volumes.inspect(name);
  const isActive = isSameData(present?.marker, marker);
  if (!isActive && volumes.directories && (present?.hostPath || volumes.directories.has(staging))) {
    await requireNoContainer(context, name);
    await volumes.directories.activate(name, staging, marker);
  } else if (!isActive) {
    const staged = await volumes.inspect(staging);
    if (!staged) throw new ShoalError('not-found', `the staging volume of ${name} was removed`);
    const { [stagingLabel]: _, ...labels } = staged.labels;
    if (staged.mirrorFolder) {
      if (present) await makeRoom(context, present, labels);
      await volumes.remove(name);
      await volumes.mirrors?.changeName(staging, { name, labels, marker });
      // If the staging volume has no directory, its data was already moved before a crash.
    } else if (staged.directory !== undefined) {
      if (present) await makeRoom(context, present, labels);
      await volumes.create(name, labels);
      const destination = join(dirname(dirname(staged.directory)), name, '_data');
      // This removes only the link of a protected volume, whose data has become an old copy.
      await unlink(destination).catch(() => {});
      await moveData(staged.directory, destination);
    }
    if (!(await volumes.writeMarker(name, marker)))
      throw new ShoalError('not-found', `volume ${name} was removed while its data was being replaced`);
  }
  await volumes.remove(staging);
}

async function requireNoContainer({ volumes }: Context, name: string): Promise<void> {
  const running = (await volumes.containersUsing(name)).find(({ phase }) => phase === 'running');
  if (running) throw new ShoalError('in-use', `container ${running.name} uses volume ${name}: stop it`);
}

async function makeRoom(context: Context, present: EngineVolume, labels: EngineVolume['labels']) {
  const { volumes } = context;
  await requireNoContainer(context, present.name);
  if (present.isExternal)
    throw new ShoalError(
      'in-use',
      `volume ${present.name} uses a volume driver or network server: remove it`,
    );
  await keepAsOldCopy(context, present);
  if (present.mirrorFolder || Object.entries(labels).every(([key, value]) => present.labels[key] === value))
    return;
  // Recreate the volume, because labels can only be set at creation. If a stopped container prevents the removal, keep the old labels.
  await volumes.remove(present.name).catch(ignoring('in-use'));
}

/** Turns the volume into an old copy, but only if it has the given marker. */
export async function retire(context: Context, name: string, marker: VolumeMarker): Promise<void> {
  const { volumes } = context;
  const present = await volumes.inspect(name);
  if (!present || present.hostPath || !isSameData(present.marker, marker)) return;
  const containers = await volumes.containersUsing(name);
  const other = containers.find(({ phase, labels }) => phase === 'running' || !(taskIdLabel in labels));
  // If the container belongs to a task, the error is retryable: a task that kept running while its node was down will soon be stopped.
  if (other)
    throw new ShoalError(
      taskIdLabel in other.labels ? 'unavailable' : 'in-use',
      `container ${other.name} uses volume ${name}`,
    );
  await keepAsOldCopy(context, present);
  if (present.mirrorFolder) return;
  // Recreate the directory. Without it the marker can't be read, so the leader would not retry a failed removal.
  await mkdir(directoryOf(present), { recursive: true });
  await volumes.remove(name);
}

async function keepAsOldCopy(
  { volumes, clock }: Context,
  { name, directory, marker, mirrorFolder }: EngineVolume,
): Promise<void> {
  if (!mirrorFolder && (directory === undefined || (await isEmpty(directory)))) return;
  for (let timeMs = clock.now(); ; timeMs += 1_000) {
    const old = oldCopyName(name, timeMs);
    if (await volumes.inspect(old)) continue;
    const labels = oldCopyLabels(name, marker);
    if (mirrorFolder) return volumes.mirrors?.changeName(name, { name: old, labels, marker: undefined });
    return moveData(directory!, directoryOf(await volumes.create(old, labels)));
  }
}

/** Renames the data directory. The kernel refuses the rename if the destination already has files. */
async function moveData(directory: string, destination: string): Promise<void> {
  const folder = dirname(destination);
  await rename(directory, destination);
  for (const changed of [folder, dirname(directory), dirname(folder)]) await flushDirectory(changed);
}

export async function isEmpty(directory: string): Promise<boolean> {
  const entries = await opendir(directory, { bufferSize: 1 });
  try {
    return (await entries.read()) === null;
  } finally {
    await entries.close();
  }
}
