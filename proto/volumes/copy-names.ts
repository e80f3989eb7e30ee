/**
 * The names and labels of the engine volumes that hold data before and after it is that of a recorded volume. Pure.
 * The leader finds them by their names in the nodes' reports; an agent removes only those that also have the label.
 */
import { asId, type VolumeId } from '../objects/ids.ts';
import type { Labels } from '../objects/service-spec.ts';
import type { VolumeMarker } from '../objects/volume.ts';

/** Its value is the name of the recorded volume. */
export const stagingLabel = 'shoal.volume.staging-of';
/** Its value is the name of the recorded volume. */
export const oldCopyLabel = 'shoal.volume.old-copy-of';
/** Its value has the form ID/GENERATION. */
const formerMarkerLabel = 'shoal.volume.former-marker';

export const oldCopyKeptMs = 7 * 24 * 3_600_000;
/** Leaves room for the suffix in a file name. */
const longestPrefix = 230;

/** The volume that an operation fills before it replaces the data. */
export function stagingName(operationId: string, volumeId: VolumeId): string {
  return `shoal-staging-${operationId}-${volumeId}`;
}

/** The id of the operation; undefined for other names than those of stagingName. */
export function operationOfStaging(name: string): string | undefined {
  return /^shoal-staging-([a-z0-9]+)-[a-z0-9]+$/.exec(name)?.[1];
}

/** `db.old-20260131-235959`, in UTC. */
export function oldCopyName(name: string, timeMs: number): string {
  const stamp = new Date(timeMs).toISOString().slice(0, 19).replace(/[-:]/g, '').replace('T', '-');
  return `${name.slice(0, longestPrefix)}.old-${stamp}`;
}

/** `marker`: the marker of the data that is set aside. */
export function oldCopyLabels(name: string, marker: VolumeMarker | undefined): Labels {
  return {
    [oldCopyLabel]: name,
    ...(marker && { [formerMarkerLabel]: `${marker.ID}/${marker.Generation}` }),
  };
}

/** The marker that oldCopyLabels was given. */
export function formerMarkerOf(labels: Readonly<Labels>): VolumeMarker | undefined {
  const [, id, generation] = /^(.+)\/(\d{1,9})$/.exec(labels[formerMarkerLabel] ?? '') ?? [];
  return id === undefined ? undefined : { ID: asId<VolumeId>(id), Generation: Number(generation) };
}

/** When the data became an old copy; undefined for other names than those of oldCopyName. */
export function timeOfOldCopy(name: string): number | undefined {
  const parts = /\.old-(\d{4})(\d\d)(\d\d)-(\d\d)(\d\d)(\d\d)$/.exec(name);
  const timeMs = parts
    ? Date.parse(`${parts.slice(1, 4).join('-')}T${parts.slice(4).join(':')}Z`)
    : Number.NaN;
  return Number.isNaN(timeMs) ? undefined : timeMs;
}

/** The name of the volume of which `name` is an old copy; other names unchanged. */
export function withoutOldCopySuffix(name: string): string {
  return timeOfOldCopy(name) === undefined ? name : name.slice(0, name.lastIndexOf('.old-'));
}
