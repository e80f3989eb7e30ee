/** Removes a volume from the engine. */

import { taskIdLabel } from '../../proto/objects/container-labels.ts';
import { ignoring, isShoalError, ShoalError } from '../../proto/runtime/errors.ts';
import type { Engine } from './engine.ts';

/**
 * Removes a volume, together with stopped task containers that mount it. Resolves with whether the volume existed. Throws 'in-use' when any other
 * container mounts it.
 */
export async function removeEngineVolume(
  engine: Pick<Engine, 'volumes' | 'remove'>,
  name: string,
): Promise<boolean> {
  const containers = (await engine.volumes.containersUsing(name)).filter(
    ({ isBeingRemoved }) => !isBeingRemoved,
  );
  const other = containers.find(({ phase, labels }) => phase === 'running' || !(taskIdLabel in labels));
  if (other) {
    const remedy = other.phase === 'running' ? 'stop and remove' : 'remove';
    throw new ShoalError('in-use', `container ${other.name} uses volume ${name}: ${remedy} it first`);
  }
  for (const { id } of containers) await engine.remove(id);
  try {
    return (await engine.volumes.remove(name).then(() => true, ignoring('not-found'))) ?? false;
  } catch (cause) {
    if (!isShoalError(cause, 'already-exists')) throw cause;
    // The removal of a task's container may still be in progress, so the caller tries again.
    throw new ShoalError('unavailable', `a container still uses volume ${name}: ${cause.message}`, { cause });
  }
}
