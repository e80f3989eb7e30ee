/** shoal volume: manages the cluster's volumes. In: command lines. Out: requests to /swarm/volumes. */

import type { Command } from 'commander';
import type { Context } from '../../client/command-context.ts';
import { addExport, addImport } from './volume-archive.ts';
import { addVolumeBackup } from './volume-backup.ts';
import { addAssign, addRemove, addVolumeHints } from './volume-changes.ts';
import { addInspect, addList } from './volume-list.ts';
import { addMove } from './volume-move.ts';
import { addUpdate } from './volume-update.ts';

/** Shell completion recognizes the arguments named `volume` and `node`. */
export function addVolumeCommands(program: Command, context: Context): void {
  const volume = program.command('volume').description('manage the volumes of the cluster');
  addList(volume, context);
  addInspect(volume, context);
  addUpdate(volume, context);
  addAssign(volume, context);
  addMove(volume, context);
  addImport(volume, context);
  addExport(volume, context);
  addRemove(volume, context);
  addVolumeBackup(volume, context);
  addVolumeHints(volume);
}
