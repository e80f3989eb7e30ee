import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { HashIndex, hashOf } from '../../../manager/event-loop/hash-index.ts';

/** This many entries don't fit in a single table. */
const many = 40_000;

function placesOf(table: HashIndex, hash: number): number[] {
  const found: number[] = [];
  table.find(hash, (place) => {
    found.push(place);
    return false;
  });
  return found.sort((one, other) => one - other);
}

describe('manager/event-loop/hash-index', () => {
  // These hashes collide in the same slots, including wrap-around at the table's end. One hash may map to several positions.
  const hash = fc.oneof(fc.integer({ min: -3, max: 3 }), fc.constantFrom(15, 31, 47, 16, 32, 0x7fffffff));
  const step = fc.record({ isAdded: fc.boolean(), hash, place: fc.nat(6).map((at) => at * 2 ** 40) });

  for (const [size, filled] of Object.entries({ few: 0, many })) {
    it(`finds every position by its hash after any additions and removals, with ${size} initial entries`, async () => {
      await fc.assert(
        fc.property(fc.array(step, { maxLength: 150 }), (steps) => {
          const table = new HashIndex();
          for (let at = 0; at < filled; at += 1) table.add(hashOf(`filled-${at}`), at);
          const expected = new Map<number, number[]>();
          for (const { isAdded, hash, place } of steps) {
            const known = expected.get(hash) ?? [];
            expected.set(hash, known);
            if (isAdded) {
              table.add(hash, place);
              known.push(place);
            } else {
              assert.equal(table.delete(hash, place), known.includes(place));
              if (known.includes(place)) known.splice(known.indexOf(place), 1);
            }
          }
          for (const [hash, places] of expected) {
            assert.deepEqual(
              placesOf(table, hash),
              places.sort((one, other) => one - other),
            );
          }
          for (let at = 0; at < filled; at += 97) {
            assert.equal(
              table.find(hashOf(`filled-${at}`), (place) => place === at),
              at,
            );
          }
        }),
        { numRuns: filled > 0 ? 10 : 300 },
      );
    });
  }

  it('can be emptied in any order', () => {
    const table = new HashIndex();
    for (let at = 0; at < many; at += 1) table.add(hashOf(`id-${at}`), at);
    for (let step = 0; step < many; step += 1) {
      const at = (step * 7_919) % many;
      assert.equal(table.delete(hashOf(`id-${at}`), at), true);
      assert.equal(table.delete(hashOf(`id-${at}`), at), false);
    }
    for (let at = 0; at < many; at += 1) assert.deepEqual(placesOf(table, hashOf(`id-${at}`)), []);
  });

  it('gives different keys different hashes, even when the keys differ only in one letter or in the order of letters', () => {
    const keys = ['', 'a', 'b', 'ab', 'ba', ...Array.from({ length: many }, (_, at) => `s${at % 200}/${at}`)];
    const hashes = new Set(keys.map(hashOf));
    // Among 40,000 random 32-bit numbers, about 0.2 pairs are equal by chance.
    assert.ok(hashes.size >= keys.length - 3, `${keys.length - hashes.size} of ${keys.length} are equal`);
    const sizes = new Array<number>(64).fill(0);
    for (const key of keys) sizes[hashOf(key) >>> 26]! += 1;
    assert.ok(Math.max(...sizes) < (1.5 * keys.length) / 64, String(sizes));
  });
});
