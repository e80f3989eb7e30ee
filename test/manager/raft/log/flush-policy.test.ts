/** Tests that flushes run inline on quick disks, and only briefly on slow disks. */
import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { FlushPolicy } from '../../../../manager/raft/log/flush-policy.ts';

/**
 * Flushes `count` times and returns the number of inline flushes. An inline flush takes `hereMs`, and a flush in the thread pool
 * takes a millisecond.
 */
function flush(pace: FlushPolicy, count: number, hereMs: number | (() => number)): number {
  let here = 0;
  for (let number = 0; number < count; number += 1) {
    if (pace.isInline) {
      here += 1;
      pace.flushedInline(typeof hereMs === 'number' ? hereMs : hereMs());
    } else pace.flushedInPool(1);
  }
  return here;
}

describe('raft: the flush policy', () => {
  it('flushes inline on a fast disk, after measuring some flushes in the thread pool', () => {
    const pace = new FlushPolicy();
    assert.equal(flush(pace, 16, 0.2), 0);
    assert.equal(flush(pace, 1_000, 0.2), 1_000);
  });

  it('ignores an occasional flush that is slow because the processor is busy', () => {
    const pace = new FlushPolicy();
    flush(pace, 16, 0.2);
    let number = 0;
    const mixed = (): number => {
      number += 1;
      return number % 3 === 0 ? 8 : 0.2;
    };
    assert.equal(flush(pace, 1_000, mixed), 1_000);
  });

  it('uses the thread pool for a slow disk, and tries inline flushes less and less often', () => {
    const pace = new FlushPolicy();
    const shares = [1_000, 10_000, 100_000].map((count) => flush(pace, count, 8) / count);
    assert.ok(shares[0]! < 0.25, `${shares[0]}`);
    assert.ok(shares[1]! < shares[0]! / 2, `${shares}`);
    assert.ok(shares[2]! < 0.01, `${shares}`);
  });

  it('blocks only once on a hanging disk, and then uses the thread pool while the disk hangs', () => {
    const pace = new FlushPolicy();
    flush(pace, 16, 0.2);
    assert.equal(flush(pace, 17, 3_000), 1);
    for (let number = 0; number < 100; number += 1) pace.flushedInPool(3_000);
    assert.equal(pace.isInline, false);
    assert.equal(flush(pace, 100, 0.2) > 0, true, 'it comes back when the disk does');
  });

  it('never does more than 32 slow inline flushes in a row (property)', async () => {
    const step = fc.double({ min: 0, max: 500, noNaN: true });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 400 }), (durations) => {
        const pace = new FlushPolicy();
        let slow = 0;
        for (const durationMs of durations) {
          if (!pace.isInline) {
            pace.flushedInPool(durationMs);
            slow = 0;
            continue;
          }
          slow = durationMs > 1 ? slow + 1 : 0;
          assert.ok(slow <= 32, `${slow} slow ones`);
          pace.flushedInline(durationMs);
          if (durationMs >= 250) assert.equal(pace.isInline, false);
        }
      }),
    );
  });
});
