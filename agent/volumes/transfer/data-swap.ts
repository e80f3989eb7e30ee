/**
 * Replaces the data of a volume with that of a staging volume, and turns data into old copies. Engines can't rename
 * volumes, so their data directories are renamed. Each function continues correctly after a crash at any point.
 */
import { mkdir, opendir, rename } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { VolumeMarker } from '../../../proto/objects/volume.ts';
import { flushDirectory } from '../../../proto/runtime/durable-file.ts';
import { isShoalError, ShoalError } from '../../../proto/runtime/errors.ts';
import { oldCopyLabels, oldCopyName, stagingLabel } from '../../../proto/volumes/copy-names.ts';
import { taskIdLabel } from '../../engine/container-spec.ts';
import type { EngineVolume } from '../../engine/engine-volumes.ts';
import type { VolumeContext } from '../handler-types.ts';

type Context = Pick<VolumeContext, 'volumes' | 'clock'>;

export function hasMarker(volume: EngineVolume | undefined, { ID, Generation }: VolumeMarker): boolean {
  return volume?.marker?.ID === ID && volume.marker.Generation === Generation;
}

export function directoryOf({ name, directory, hostPath }: EngineVolume): string {
  if (directory !== undefined) return directory;
  if (hostPath)
    throw new ShoalError(
      'failed-precondition',
      `the directory ${hostPath} is missing: bring it back, or run "shoal volume restore ${name} --force"`,
    );
  throw new ShoalError(
    'not-supported',
    `shoald can't see the directory of volume ${name}. It must run as root on the engine's host; in a container, mount the engine's directory of volumes at the same path`,
  );
}

export async function activate(context: Context, name: string, staging: string, marker: VolumeMarker) {
  const { volumes } = context;
  const present = await volumes.inspect(name);
  if (
    !hasMarker(present, marker) &&
    volumes.directories &&
    (present?.hostPath || volumes.directories.has(staging))
  ) {
    await requireNoContainer(context, name);
    await volumes.directories.activate(name, staging, marker);
  } else if (!hasMarker(present, marker)) {
    const staged = await volumes.inspect(staging);
    if (!staged) throw new ShoalError('not-found', `the staging volume of ${name} was removed`);
    // Without a directory, its data was moved before a crash.
    if (staged.directory !== undefined) {
      const { [stagingLabel]: _, ...labels } = staged.labels;
      if (present) await makeRoom(context, present, labels);
      await volumes.create(name, labels);
      await moveData(staged.directory, name);
    }
    if (!(await volumes.writeMarker(name, marker)))
      throw new ShoalError('not-found', `volume ${name} was removed while its data was replaced`);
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
    throw new ShoalError('in-use', `volume ${present.name} has a driver or a network server: remove it`);
  await keepAsOldCopy(context, present);
  if (Object.entries(labels).every(([key, value]) => present.labels[key] === value)) return;
  // Only a new volume can get labels. They are not worth waiting for the removal of a user's stopped container.
  await volumes.remove(present.name).catch((error: unknown) => {
    if (!isShoalError(error, 'in-use')) throw error;
  });
}

/** Does nothing unless the volume has the marker. */
export async function retire(context: Context, name: string, marker: VolumeMarker): Promise<void> {
  const { volumes } = context;
  const present = await volumes.inspect(name);
  if (!present || present.hostPath || !hasMarker(present, marker)) return;
  const containers = await volumes.containersUsing(name);
  const other = containers.find(({ phase, labels }) => phase === 'running' || !(taskIdLabel in labels));
  // A task that ran while its node was away is about to be stopped.
  if (other)
    throw new ShoalError(
      taskIdLabel in other.labels ? 'unavailable' : 'in-use',
      `container ${other.name} uses volume ${name}`,
    );
  await keepAsOldCopy(context, present);
  // Without the directory its marker is not read, and the leader would not ask again if the removal fails.
  await mkdir(directoryOf(present), { recursive: true });
  await volumes.remove(name);
}

async function keepAsOldCopy(
  { volumes, clock }: Context,
  { name, directory, marker }: EngineVolume,
): Promise<void> {
  if (directory === undefined || (await isEmpty(directory))) return;
  for (let timeMs = clock.now(); ; timeMs += 1_000) {
    const old = oldCopyName(name, timeMs);
    if (await volumes.inspect(old)) continue;
    await volumes.create(old, oldCopyLabels(name, marker));
    return moveData(directory, old);
  }
}

/** The kernel refuses this when the volume `to` has files. */
async function moveData(directory: string, to: string): Promise<void> {
  const folder = join(dirname(dirname(directory)), to);
  await rename(directory, join(folder, '_data'));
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
