/** Locates the oldest rsync that Shoal supports. deploy/setup.sh unpacks that version, and tests use the installed rsync as the newest version. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { repositoryRoot } from '../lab.ts';

/** A folder with rsync 3.2.7, to be put first in a PATH. */
export const oldestRsyncFolder = join(repositoryRoot, 'deploy/engine/rsync/usr/bin');

export const isOldestRsyncMissing = () => !existsSync(join(oldestRsyncFolder, 'rsync'));
