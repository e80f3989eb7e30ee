import assert from 'node:assert/strict';
import { isOlderVolumeWait } from '../../proto/objects/older-sentences.ts';

describe('task errors that 0.3.0 stored', () => {
  for (const [error, isWait] of [
    ['volume data is being moved to node h2', true],
    ['volume data is being restored on node h2', true],
    ['volume data is being imported on node h2', true],
    ['volume data2 is being moved to node h2', false],
    ['volume data is on node h2, which is down', false],
  ] as const) {
    it(`"${error}" ${isWait ? 'is' : 'is not'} a wait for an operation on the volume "data"`, () => {
      assert.equal(isOlderVolumeWait(error, 'data'), isWait);
    });
  }
});
