/** What a task's agent is told about the records of its volumes, as JSON in a label of the task. */
import type { VolumeId } from '../objects/ids.ts';
import type { VolumeEvidence } from '../objects/volume.ts';

export const taskVolumesLabel = 'shoal.task.volumes';

export interface TaskVolume {
  readonly name: string;
  readonly id: VolumeId;
  readonly generation: number;
  /** What must be there before the task starts; absent: the volume may be new. */
  readonly expected?: VolumeEvidence;
  /** Why the task must not start on this node at all. */
  readonly refusal?: string;
}
