/** The oldest rsync that Shoal supports, which deploy/setup.sh unpacks. The installed rsync is the newest that tests run. */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { repositoryRoot } from '../lab.ts';

/** A folder for the beginning of a PATH, with rsync 3.2.7. */
export const oldestRsyncFolder = join(repositoryRoot, 'deploy/engine/rsync/usr/bin');

export const isOldestRsyncMissing = () => !existsSync(join(oldestRsyncFolder, 'rsync'));
