/** The list of the handlers for the leader's requests about volumes. */

import { backupHandlers } from './backup/backup.ts';
import { loadHandlers } from './backup/load.ts';
import type { VolumeContext, VolumeHandlers } from './handler-types.ts';
import { hostHandlers } from './host-handlers.ts';
import { transferHandlers } from './transfer/transfer.ts';

export function volumeHandlers(context: VolumeContext): VolumeHandlers {
  return {
    ...hostHandlers(context),
    ...transferHandlers(context),
    ...backupHandlers(context),
    ...loadHandlers(context),
  };
}
