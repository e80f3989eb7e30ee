/** The leader's requests about mirrors. */
import type { Pair } from '../objects/pair.ts';
import type { Labels } from '../objects/service-spec.ts';
import type { VolumeMarker } from '../objects/volume.ts';

/** The space that a mirror leaves free on its host's disk, for the engine and the Raft log. */
export const mirrorSpareBytes = 256 * 2 ** 20;
/** A mirror's file system has one inode for this many bytes. */
export const bytesPerInode = 8192;
/** A higher headroom is most likely a wrong unit. Both nodes would reserve it, and a volume never shrinks. */
export const maxHeadroom = 2 ** 40;

/** Returns the size of a file system that has enough blocks and inodes for the files. */
export function dataBytesOf(diskBytes: number, files: number): number {
  return Math.max(diskBytes, files * bytesPerInode);
}

/** What a new mirror must have room for. */
export interface MirrorNeeds {
  readonly dataBytes: number;
  readonly headroom: number;
}

export interface MirrorRequests {
  /**
   * Tells a node the record of a volume. The node stores `pair` unless it has a later epoch, and creates its mirror if it is the new secondary. A
   * mirror of an earlier generation stops serving. The results are in the node's later reports.
   */
  'follow-pair': {
    request: {
      readonly name: string;
      readonly labels: Labels;
      readonly marker: VolumeMarker;
      readonly pair?: Pair | undefined;
    };
    response: Record<string, never>;
  };
}
