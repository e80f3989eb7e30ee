/** The information about a task's volume records that its agent receives, as JSON in a task label. */
import type { VolumeId } from '../objects/ids.ts';
import type { VolumeEvidence } from '../objects/volume.ts';

export const taskVolumesLabel = 'shoal.task.volumes';

export interface TaskVolume {
  readonly name: string;
  readonly id: VolumeId;
  readonly generation: number;
  /** The evidence that must exist before the task starts. If absent, the volume may be new. */
  readonly expected?: VolumeEvidence;
  /** Set when a new volume is to be a mirror, which keeps this much space free. */
  readonly mirror?: { readonly headroom: number };
  /** The node's mirror must have stored this epoch of its pair. Otherwise it is from a snapshot, and doesn't know that yet. */
  readonly epoch?: number;
  /** Why the task must not start on this node at all. */
  readonly refusal?: string;
}
