/** Converts the inventory that a node has sent. Pure. */
import type { VolumeInventory } from '../../proto/generated/shoal/v1/VolumeInventory.ts';
import { asId, type VolumeId } from '../../proto/objects/ids.ts';
import type { VolumeCopy } from '../../proto/objects/volume.ts';

/** Returns the copies, sorted by name. */
export function inventoryOfWire({ volumes = [] }: VolumeInventory): VolumeCopy[] {
  const byName = new Map<string, VolumeCopy>();
  for (const entry of volumes) {
    const { name, is_external, options, stack, path, mirror } = entry;
    if (!name) continue;
    const { marker_id: id, marker_generation: Generation = 0 } = entry;
    const { former_marker_id: formerId, former_marker_generation: formerGeneration = 0 } = entry;
    byName.set(name, {
      Name: name,
      ...(mirror && { Mirror: JSON.parse(mirror) }),
      ...(path ? { Path: path } : is_external && { IsExternal: true }),
      ...(path && entry.is_file && { IsFile: true }),
      ...(entry.is_on_node && { IsOnNode: true }),
      ...(options && { Options: options }),
      ...(stack && name.startsWith(`${stack}_`) && { Stack: stack }),
      ...(id && { Marker: { ID: asId<VolumeId>(id), Generation } }),
      ...(entry.sent_digest && { Sent: { Digest: entry.sent_digest, At: entry.sent_at ?? '' } }),
      ...(formerId && { FormerMarker: { ID: asId<VolumeId>(formerId), Generation: formerGeneration } }),
    });
  }
  return [...byName.values()].sort((a, b) => (a.Name < b.Name ? -1 : 1));
}

export function freeBytesOfWire({ disk }: VolumeInventory): number | null {
  return disk ? Number(disk.free_bytes ?? 0) : null;
}
