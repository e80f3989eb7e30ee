/** Reads the inventory that a node has sent. Pure. */
import { z } from 'zod';
import type { VolumeInventory } from '../../proto/generated/shoal/v1/VolumeInventory.ts';
import { asId, type VolumeId } from '../../proto/objects/ids.ts';
import type { VolumeCopy } from '../../proto/objects/volume.ts';
import { maxReportedVolumes } from '../../proto/volumes/messages.ts';

/** Volumes are directories, so their names are limited to the length of a file name. */
const maxNameLength = 255;
const maxPathLength = 4_096;
const maxIdLength = 64;
const maxMirrorLength = 16_384;

/** A reported pair or key can reach other nodes, which write it into DRBD's configuration and pass it to programs. */
const word = z.string().regex(/^(?!-)[\w.:+/=()%-]{0,255}$/);
const count = z.number().nonnegative();
const pair = z.object({
  ...{ ID: word, Epoch: count, Primary: word, Bytes: count, Headroom: count, ChangedAt: count },
  ...{ Secondary: word.optional(), Survivor: word.optional(), UnfitSince: count.optional() },
  Replaced: word.array().optional(),
  State: z.enum(['outdated', 'behind', 'current']),
  Link: z
    .object({ Term: count, Ends: z.object({ NodeID: word, Address: word, Key: word }).array() })
    .optional(),
});
const mirror = z.object({
  ...{ Disk: word, Link: word, Role: word, Bytes: count, DeviceBytes: count, WantedBytes: count },
  ...{
    Pair: pair.optional(),
    Key: word.optional(),
    Percent: z.number().nullish(),
    Error: z.string().optional(),
    Warning: z.string().optional(),
  },
});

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

export function freeBytesOfWire({ disk }: VolumeInventory): number | null {
  const bytes = disk ? Number(disk.free_bytes ?? 0) : -1;
  return Number.isSafeInteger(bytes) && bytes >= 0 ? bytes : null;
}

function mirrorOfWire(json = ''): Pick<VolumeCopy, 'Mirror'> {
  if (json === '' || json.length > maxMirrorLength) return {};
  try {
    const Mirror = JSON.parse(json);
    return mirror.safeParse(Mirror).success ? { Mirror } : {};
  } catch {
    return {};
  }
}
