/**
 * The names and labels of staging volumes and old copies, which hold a recorded volume's future and former data. Pure. The leader
 * finds them by name in the nodes' reports. An agent removes such a volume only if it also has the label.
 */
import { asId, type VolumeId } from '../objects/ids.ts';
import type { Labels } from '../objects/service-spec.ts';
import type { VolumeMarker } from '../objects/volume.ts';

/** The label of a staging volume. Its value is the name of the recorded volume. */
export const stagingLabel = 'shoal.volume.staging-of';
/** The label of an old copy. Its value is the name of the recorded volume. */
export const oldCopyLabel = 'shoal.volume.old-copy-of';
/** The label with an old copy's former marker, as ID/GENERATION. */
const formerMarkerLabel = 'shoal.volume.former-marker';

export const oldCopyKeptMs = 7 * 24 * 3_600_000;
/** This limit leaves enough characters for the suffix within the maximum length of a file name. */
const longestPrefix = 230;

/** Returns the name of the staging volume, which an operation fills before it replaces the volume's data. */
export function stagingName(operationId: string, volumeId: VolumeId): string {
  return `shoal-staging-${operationId}-${volumeId}`;
}

/** Returns the operation's id from a name that stagingName made, or undefined for other names. */
export function operationOfStaging(name: string): string | undefined {
  return /^shoal-staging-([a-z0-9]+)-[a-z0-9]+$/.exec(name)?.[1];
}

/** Returns a name such as `db.old-20260131-235959`, with the time in UTC. */
export function oldCopyName(name: string, timeMs: number): string {
  const stamp = new Date(timeMs).toISOString().slice(0, 19).replace(/[-:]/g, '').replace('T', '-');
  return `${name.slice(0, longestPrefix)}.old-${stamp}`;
}

/** Returns the labels of an old copy. `marker` is the marker that the data had before it became an old copy. */
export function oldCopyLabels(name: string, marker: VolumeMarker | undefined): Labels {
  return {
    [oldCopyLabel]: name,
    ...(marker && { [formerMarkerLabel]: `${marker.ID}/${marker.Generation}` }),
  };
}

/** Reads the former marker from the labels that oldCopyLabels created. */
export function formerMarkerOf(labels: Readonly<Labels>): VolumeMarker | undefined {
  const [, id, generation] = /^(.+)\/(\d{1,9})$/.exec(labels[formerMarkerLabel] ?? '') ?? [];
  return id === undefined ? undefined : { ID: asId<VolumeId>(id), Generation: Number(generation) };
}

/** Returns when the data became an old copy, or undefined for names that oldCopyName didn't make. */
export function timeOfOldCopy(name: string): number | undefined {
  const parts = /\.old-(\d{4})(\d\d)(\d\d)-(\d\d)(\d\d)(\d\d)$/.exec(name);
  const timeMs = parts
    ? Date.parse(`${parts.slice(1, 4).join('-')}T${parts.slice(4).join(':')}Z`)
    : Number.NaN;
  return Number.isNaN(timeMs) ? undefined : timeMs;
}

/** Returns the original volume's name if `name` is an old copy. Returns other names unchanged. */
export function withoutOldCopySuffix(name: string): string {
  return timeOfOldCopy(name) === undefined ? name : name.slice(0, name.lastIndexOf('.old-'));
}
