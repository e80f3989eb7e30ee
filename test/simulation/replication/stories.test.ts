/** Tests that the database writes again while a host still lacks space, images, its engine or its daemon. The invariants demand that only after everything was put right. */
import assert from 'node:assert/strict';
import { runSeed } from '../run.ts';
import { fullDiskStories } from './full-disk-stories.ts';
import { silentStories } from './silent-stories.ts';

describe('simulation: a replicated volume with a host that lacks something', function () {
  this.timeout(120_000);

  for (const story of [
    'full-secondary',
    'size-given-up',
    'pruned-secondary',
    'failover-without-image',
    ...Object.keys(silentStories),
    ...Object.keys(fullDiskStories),
  ]) {
    it(`recovers in the story ${story}`, async () => {
      const { violation, volumes, lastLines } = await runSeed({ seed: 2, story, replicated: true });
      assert.deepEqual(
        [violation, volumes?.['recoveries with a lack']],
        [undefined, 1],
        lastLines.join('\n'),
      );
    });
  }
});
