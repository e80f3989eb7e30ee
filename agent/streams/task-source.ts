/** What the streams about tasks get from the agent. */
import type { Clock, Log } from '../../proto/runtime/runtime.ts';
import type { WireTask } from '../message-conversion.ts';

export interface TaskSource {
  readonly clock: Clock;
  readonly log: Log;
  /** Tasks of this node, with their containers once these have been started. */
  readonly tasks: () => { readonly task: WireTask; readonly containerId: string | undefined }[];
}
