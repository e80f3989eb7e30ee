/** The list of the runners for the kinds of operations on volumes. */

import { runBackup, runRestore } from '../backups/backups.ts';
import { runExport, runImport } from './archive.ts';
import { runMove } from './move.ts';
import type { Runners } from './operations.ts';
import { runRemoval } from './removal.ts';

export const runners: Runners = {
  move: runMove,
  import: runImport,
  export: runExport,
  backup: runBackup,
  restore: runRestore,
  remove: runRemoval,
};
