import assert from 'node:assert/strict';
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { removeLog, statePaths } from '../../../../cli/daemon/directory/stored-state.ts';
import { removeUnusedBlobs } from '../../../../cli/daemon/directory/unused-blobs.ts';

describe('images: the blobs of a former manager', () => {
  it('are kept until the node has been without a Raft log for a whole week', async () => {
    const dataDir = mkdtempSync(join(tmpdir(), 'shoal-blobs-'));
    const { blobs, raft } = statePaths(dataDir);
    const staysOnDay = async (day: number) => {
      await removeUnusedBlobs(dataDir, day * 24 * 3_600_000);
      return existsSync(blobs);
    };
    try {
      for (const directory of [blobs, raft]) mkdirSync(directory, { recursive: true });
      assert.ok(await staysOnDay(1));
      writeFileSync(join(raft, 'log-0000000001'), '');
      assert.ok(await staysOnDay(20));
      removeLog(dataDir);
      assert.deepEqual(
        [await staysOnDay(21), await staysOnDay(27), await staysOnDay(28)],
        [true, true, false],
      );
    } finally {
      rmSync(dataDir, { recursive: true });
    }
  });
});
