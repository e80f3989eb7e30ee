/** The leader's requests about mirrors. */
import type { Pair } from '../objects/pair.ts';
import type { Labels } from '../objects/service-spec.ts';
import type { VolumeMarker } from '../objects/volume.ts';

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
