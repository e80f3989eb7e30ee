/** The task information that the agent provides to its task-related streams. */
import type { ClockAndLog } from '../../proto/runtime/runtime.ts';
import type { WireTask } from '../message-conversion.ts';

export interface TaskSource extends ClockAndLog {
  /** Returns this node's tasks. `containerId` is set only once the container has been started, and `createdId` once it exists. */
  readonly tasks: () => {
    readonly task: WireTask;
    readonly containerId: string | undefined;
    readonly createdId?: string | undefined;
    /** Changes whenever the container is started again. */
    readonly run?: string;
  }[];
}
