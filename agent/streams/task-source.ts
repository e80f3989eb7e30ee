/** The task information that the agent provides to its task-related streams. */
import type { ClockAndLog } from '../../proto/runtime/runtime.ts';
import type { WireTask } from '../message-conversion.ts';

export interface TaskSource extends ClockAndLog {
  /** Returns this node's tasks. A task's container id is set only once the container has been started. */
  readonly tasks: () => { readonly task: WireTask; readonly containerId: string | undefined }[];
}
