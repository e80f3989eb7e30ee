/** Converts inventories to the messages of the service Volumes, and replies in both directions. Pure. */
import type { VolumeInventory } from '../generated/shoal/v1/VolumeInventory.ts';
import type { VolumeReply } from '../generated/shoal/v1/VolumeReply.ts';
import type { VolumeCopy } from '../objects/volume.ts';
import { asShoalError, isErrorCode, ShoalError } from '../runtime/errors.ts';

/** A node reports at most this many volumes, because each change writes the whole list to the Raft log. */
export const maxReportedVolumes = 5_000;

export function wireInventory(copies: readonly VolumeCopy[], freeBytes?: number): VolumeInventory {
  return {
    ...(freeBytes !== undefined && { disk: { free_bytes: freeBytes } }),
    volumes: copies.map(
      ({ Name, IsExternal, Options, Stack, Marker, FormerMarker, Path, IsFile, IsOnNode, Mirror, Sent }) => ({
        name: Name,
        ...(Mirror && { mirror: JSON.stringify(Mirror) }),
        ...(IsExternal && { is_external: true }),
        ...(Path && { is_external: true, path: Path }),
        ...(IsFile && { is_file: true }),
        ...(IsOnNode && { is_on_node: true }),
        ...(Options && { options: Options }),
        ...(Stack && { stack: Stack }),
        ...(Marker && { marker_id: Marker.ID, marker_generation: Marker.Generation }),
        ...(Sent && { sent_digest: Sent.Digest, sent_at: Sent.At }),
        ...(FormerMarker && {
          former_marker_id: FormerMarker.ID,
          former_marker_generation: FormerMarker.Generation,
        }),
      }),
    ),
  };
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
