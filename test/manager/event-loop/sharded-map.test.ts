import assert from 'node:assert/strict';
import { ShardedMap } from '../../../manager/event-loop/sharded-map.ts';

/** This many entries don't fit in a single shard. */
const many = 9_000;

const idOf = (at: number): string => `id-${at}`;

describe('manager/event-loop/sharded-map', () => {
  it('distributes keys evenly when they differ only at or near their end', () => {
    for (const keyOf of [
      idOf,
      (at: number) => `s${at}/1`,
      (at: number) => `address net 10.0.${at >> 8}.${at & 255}`,
    ]) {
      const map = new ShardedMap<number>();
      for (let at = 0; at < 2 * many; at += 1) map.set(keyOf(at), at);
      for (let at = 0; at < 2 * many; at += 7) assert.equal(map.get(keyOf(at)), at);
      assert.equal(map.delete(keyOf(5)), true);
      assert.equal(map.delete(keyOf(5)), false);
      assert.equal(map.get(keyOf(5)), undefined);
      const sizes = map.shardSizes();
      assert.ok(Math.max(...sizes) < (4 * 2 * many) / sizes.length, `evenly: ${sizes}`);
    }
  });
});
