/** Lists the runner for each kind of volume operation. */

import { runBackup } from './backups/backups.ts';
import { runRestore } from './backups/restores.ts';
import { runExport, runImport } from './operations/archive.ts';
import { runCopy } from './operations/copy.ts';
import { runMove } from './operations/move.ts';
import type { Runners } from './operations/operations.ts';
import { runRemoval } from './operations/removal.ts';
import { runSwap } from './replication/swap.ts';

export const runners: Runners = {
  move: runMove,
  swap: runSwap,
  conversion: runMove,
  copy: runCopy,
  import: runImport,
  export: runExport,
  backup: runBackup,
  restore: runRestore,
  remove: runRemoval,
};
