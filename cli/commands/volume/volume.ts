/** shoal volume: manages the cluster's volumes. In: command lines. Out: requests to /swarm/volumes. */

import type { Command } from 'commander';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import type { Context } from '../../client/command-context.ts';
import { addHints } from '../docker-command-hints.ts';
import { addExport, addImport } from './volume-archive.ts';
import { addVolumeBackup } from './volume-backup.ts';
import { addAssign, addRemove } from './volume-changes.ts';
import { addCopy } from './volume-copy.ts';
import { addInspect, addList } from './volume-list.ts';
import { addMove } from './volume-move.ts';
import { addUpdate } from './volume-update.ts';

/** Docker's volume subcommands that Shoal lacks, and what to use instead. */
const dockerVerbs: Readonly<Record<string, string>> = {
  create: `a volume is created when the first task that mounts it starts. "${shoal} volume assign NAME NODE --empty" chooses its node in advance`,
  prune: `"${shoal} volume rm $(${shoal} volume ls -q --filter dangling=true)" removes the volumes that no service mounts`,
};

/** Shell completion recognizes the arguments named `volume` and `node`. */
export function addVolumeCommands(program: Command, context: Context): void {
  const volume = program.command('volume').description('manage the volumes of the cluster');
  addList(volume, context);
  addInspect(volume, context);
  addUpdate(volume, context);
  addAssign(volume, context);
  addMove(volume, context);
  addCopy(volume, context);
  addImport(volume, context);
  addExport(volume, context);
  addRemove(volume, context);
  addVolumeBackup(volume, context);
  addHints(volume, dockerVerbs, (verb) => `"docker volume ${verb}" is for this node's engine`);
  addHints(volume, {
    rename: `a volume keeps its name. "${shoal} volume copy OLD NEW" copies its data to a new name`,
  });
}
