import assert from 'node:assert/strict';
import { retryOnConflict } from '../../../proto/api/conflict-retry.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';

const stale = new ShoalError('out-of-sequence', 'update out of sequence');

/** Fails with each of `failures` in turn, then returns how often it was called. */
function failing(failures: readonly Error[]): () => Promise<number> {
  let calls = 0;
  return async () => {
    calls += 1;
    const failure = failures[calls - 1];
    if (failure) throw failure;
    return calls;
  };
}

describe('proto/api/conflict-retry', () => {
  it('retries a conflict a limited number of times, and does not retry other errors', async () => {
    assert.equal(await retryOnConflict(failing([stale, stale])), 3);
    await assert.rejects(retryOnConflict(failing(Array(10).fill(stale))), /out of sequence/);
    await assert.rejects(retryOnConflict(failing([new Error('no such image')])), /no such image/);
  });
});
