/** Converts inventories and replies to and from the messages of the service Volumes. Pure. */
import type { VolumeInventory } from '../generated/shoal/v1/VolumeInventory.ts';
import type { VolumeReply } from '../generated/shoal/v1/VolumeReply.ts';
import { asId, type VolumeId } from '../objects/ids.ts';
import type { VolumeCopy } from '../objects/volume.ts';
import { asShoalError, isErrorCode, ShoalError } from '../runtime/errors.ts';

/** A node reports at most this many volumes, because each change writes the whole list to the Raft log. */
export const maxReportedVolumes = 5_000;
/** Volumes are directories, so their names are limited to the length of a file name. */
const maxNameLength = 255;
const maxPathLength = 4_096;
const maxIdLength = 64;
const maxMirrorLength = 16_384;

export function wireInventory(copies: readonly VolumeCopy[]): VolumeInventory {
  return {
    volumes: copies.map(({ Name, IsExternal, Stack, Marker, FormerMarker, Path, Mirror }) => ({
      name: Name,
      ...(Mirror && { mirror: JSON.stringify(Mirror) }),
      ...(IsExternal && { is_external: true }),
      ...(Path && { is_external: true, path: Path }),
      ...(Stack && { stack: Stack }),
      ...(Marker && { marker_id: Marker.ID, marker_generation: Marker.Generation }),
      ...(FormerMarker && {
        former_marker_id: FormerMarker.ID,
        former_marker_generation: FormerMarker.Generation,
      }),
    })),
  };
}

/** Converts a node's inventory, sorts it by name, and enforces the limits regardless of what the node has sent. */
export function inventoryOfWire({ volumes = [] }: VolumeInventory): VolumeCopy[] {
  const byName = new Map<string, VolumeCopy>();
  for (const entry of volumes.slice(0, maxReportedVolumes)) {
    const { name = '', is_external, stack, marker_id: id = '', marker_generation: Generation = 0 } = entry;
    if (name === '' || name.length > maxNameLength || id.length > maxIdLength) continue;
    const { former_marker_id: formerId = '', former_marker_generation: formerGeneration = 0 } = entry;
    byName.set(name, {
      Name: name,
      ...mirrorOfWire(entry.mirror),
      ...(entry.path ? { Path: entry.path.slice(0, maxPathLength) } : is_external && { IsExternal: true }),
      ...(stack && name.startsWith(`${stack}_`) && { Stack: stack }),
      ...(id !== '' && { Marker: { ID: asId<VolumeId>(id), Generation } }),
      ...(formerId !== '' &&
        formerId.length <= maxIdLength && {
          FormerMarker: { ID: asId<VolumeId>(formerId), Generation: formerGeneration },
        }),
    });
  }
  return [...byName.values()].sort((a, b) => (a.Name < b.Name ? -1 : 1));
}

function mirrorOfWire(json = ''): Pick<VolumeCopy, 'Mirror'> {
  try {
    return json.startsWith('{') && json.length <= maxMirrorLength ? { Mirror: JSON.parse(json) } : {};
  } catch {
    return {};
  }
}

/** Encodes the result or the error of `work` as a reply. Never rejects. */
export function encodeReply(work: Promise<unknown>): Promise<VolumeReply> {
  return work.then(
    (value) => ({ json: JSON.stringify(value ?? null) }),
    (error: unknown) => {
      const { code, message } = asShoalError(error);
      return { error_code: code, error_message: message };
    },
  );
}

/** Returns the result in a reply, or throws the reply's error. */
export function resultOf<Result>({ json = '', error_code: code, error_message = '' }: VolumeReply): Result {
  if (code) throw new ShoalError(isErrorCode(code) ? code : 'internal', error_message);
  try {
    return JSON.parse(json);
  } catch (cause) {
    throw new ShoalError('internal', 'the node’s response about its volumes is not JSON', { cause });
  }
}
