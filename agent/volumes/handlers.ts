/** The list of the handlers for the leader's requests about volumes. */
import type { VolumeContext, VolumeHandlers } from './handler-types.ts';
import { hostHandlers } from './host-handlers.ts';

export function volumeHandlers(context: VolumeContext): VolumeHandlers {
  return {
    ...hostHandlers(context),
  };
}
