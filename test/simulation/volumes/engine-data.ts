/** Reads and changes the volumes of a simulated engine directly, as containers and local users do, bypassing Shoal. */
import { namedVolumesOf } from '../../../agent/engine/simulated/simulated-requests.ts';
import type { Machine } from '../cluster/machine.ts';
import type { Copy } from './data-history.ts';

/** Each write is an empty file with its number as the name. */
export function writeTo({ engine: { volumes } }: Machine, volume: string, write: number): void {
  volumes.setFiles(volume, { ...volumes.stored.get(volume)?.files, [write]: '' });
}

export function copyOn({ name, engine }: Machine, volume: string): Copy {
  return { machine: name, writes: Object.keys(engine.volumes.stored.get(volume)?.files ?? {}).map(Number) };
}

/** `docker rm --force` of all containers that mount the volume, then `docker volume rm`. */
export async function deleteVolume({ engine }: Machine, volume: string): Promise<void> {
  const removals = [...engine.requests()]
    .filter(([, request]) => namedVolumesOf(request).some(({ name }) => name === volume))
    .map(([id]) => engine.remove(id));
  await Promise.all([...removals, engine.volumes.remove(volume)]);
}
