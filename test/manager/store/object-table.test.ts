import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import {
  type Batch,
  HashedIndex,
  ListedIndex,
  ObjectTable,
  Selection,
} from '../../../manager/store/object-table.ts';

/** This many entries don't fit in a single table. */
const many = 9_000;

const idOf = (at: number): string => `id-${at}`;

/** Adds `count` encoded numbers, starting at `from`. Calls `onRead` each time the numbers are decoded. */
function addLying(objects: ObjectTable<number>, from: number, count: number, onRead = () => {}): number {
  const numbers = Array.from({ length: count }, (_, at) => from + at);
  const batch = { ids: numbers.map(idOf), objects: numbers };
  const read = (encoded: Uint8Array): Batch<number> => {
    onRead();
    const found = JSON.parse(Buffer.from(encoded).toString()) as number[];
    return { ids: found.map(idOf), objects: found };
  };
  return objects.addBatch(batch, { encoded: Buffer.from(JSON.stringify(numbers)), read });
}

describe('manager/store/object-table', () => {
  const steps = fc.array(
    fc.record({
      op: fc.constantFrom('set', 'set', 'delete', 'look'),
      // Picks old objects, objects in the page that is being filled, and new objects.
      at: fc.oneof(fc.nat(2_000), fc.integer({ min: many - 50, max: many + 1_500 })),
      value: fc.nat(),
    }),
    { minLength: 1, maxLength: 400 },
  );

  for (const [size, filled, lying] of [
    ['few', 0, 0],
    ['many', many, 0],
    ['many, mostly still encoded', many, many - 100],
  ] as const) {
    it(`behaves like a Map, and leaves earlier snapshots unchanged (objects: ${size})`, async () => {
      await fc.assert(
        fc.property(steps, (list) => {
          const [objects, expected] = [new ObjectTable<number>(), new Map<string, number>()];
          const looks: { seen: ReturnType<ObjectTable<number>['snapshot']>; later: number[] }[] = [];
          const set = (at: number, value: number) => {
            objects.set(idOf(at), value);
            expected.set(idOf(at), value);
          };
          for (let at = 0; at < lying; at += 50) addLying(objects, at, Math.min(50, lying - at));
          for (let at = 0; at < lying; at += 1) expected.set(idOf(at), at);
          for (let at = lying; at < filled; at += 1) set(at, at);
          for (const { op, at, value } of list) {
            if (op === 'set') set(at, value);
            else if (op === 'delete') {
              objects.delete(idOf(at));
              expected.delete(idOf(at));
            } else if (looks.length < 3)
              looks.push({ seen: objects.snapshot(), later: [...expected.values()] });
            assert.equal(objects.get(idOf(at)), expected.get(idOf(at)));
          }
          assert.equal(objects.size, expected.size);
          assert.deepEqual(objects.list(), [...expected.values()]);
          assert.deepEqual([...objects.values()], objects.list());
          for (const { seen, later } of looks) {
            assert.deepEqual(
              seen.flatMap((run) => [...run.values()]),
              later,
            );
            assert.equal(
              seen.reduce((sum, run) => sum + run.size, 0),
              later.length,
            );
          }
        }),
        { numRuns: filled > 0 ? 15 : 200 },
      );
    });
  }

  it('decodes a page once, when one of its objects is read', () => {
    const objects = new ObjectTable<number>();
    const reads: number[] = [];
    const places = [0, 1, 2].map((run) => addLying(objects, run * 64, 64, () => reads.push(run)));
    assert.deepEqual(reads, []);
    assert.deepEqual([objects.size, objects.at(places[1]! + 3)], [192, 67]);
    assert.deepEqual([objects.get(idOf(70)), objects.get('id')], [70, undefined]);
    assert.deepEqual(reads, [1]);
    for (const _ of objects.readSteps());
    assert.deepEqual(reads, [1, 0, 2]);
    assert.equal(objects.list().length, 192);
    assert.throws(() => addLying(objects, 77, 2), /id-77 is there twice/);
  });

  it('can add a batch of objects that is larger than a page', () => {
    const objects = new ObjectTable<number>();
    const first = addLying(objects, 0, 200, () => assert.fail('they do not lie'));
    assert.deepEqual(
      [0, 63, 64, 199].map((at) => objects.at(first + at)),
      [0, 63, 64, 199],
    );
    assert.equal(objects.get(idOf(150)), 150);
  });

  it('keeps a page’s encoded form until one of its objects changes, whether or not the page has been decoded', () => {
    const objects = new ObjectTable<number>();
    addLying(objects, 0, 64);
    addLying(objects, 64, 64);
    const before = objects.snapshot();
    const texts = before.map(({ encoded }) => Buffer.from(encoded!));
    objects.set(idOf(5), -5);
    assert.deepEqual(
      before.map(({ encoded }) => encoded),
      [undefined, texts[1]],
    );
    // The page gets a new encoded form. Objects that are not decoded yet are then read from the new form.
    for (const run of before) run.keepEncoded(Buffer.from('[77]'));
    assert.deepEqual(
      objects.snapshot().map(({ encoded }) => encoded),
      [undefined, Buffer.from('[77]')],
    );
    assert.equal(objects.at(64), 77);
    assert.deepEqual(before[0]!.values().slice(4, 7), [4, 5, 6]);
  });

  it('frees pages whose objects were all removed', () => {
    const objects = new ObjectTable<number>();
    for (let at = 0; at < many; at += 1) objects.set(idOf(at), at);
    for (let at = 0; at < many - 10; at += 1) objects.delete(idOf(at));
    assert.equal(objects.snapshot().length, 1);
    assert.equal(objects.size, 10);
  });

  it('a selection returns objects in creation order, regardless of the order in which they were selected', () => {
    const [objects, selection] = [new ObjectTable<number>(), new Selection()];
    for (let at = 0; at < many; at += 1) objects.set(idOf(at), at);
    const placeOf = (at: number) => objects.row(idOf(at))!;
    for (const at of [8_000, 3, 5_000, 2, 8_001, 3]) selection.add(placeOf(at));
    objects.set(idOf(5_000), -5_000);
    assert.deepEqual(selection.objectsOf(objects), [2, 3, -5_000, 8_000, 8_001]);
    for (const at of [3, 8_001, 5_000, 4]) selection.delete(placeOf(at));
    assert.deepEqual(selection.objectsOf(objects), [2, 8_000]);
    for (const at of [2, 8_000, 8_000]) selection.delete(placeOf(at));
    assert.equal(selection.isEmpty, true);
  });

  it('an index finds all objects with a key after any additions and removals', async () => {
    const objects = new ObjectTable<number>();
    for (let at = 0; at < many; at += 1) objects.set(idOf(at), at);
    const keys = ['a', 'b', 'c'];
    const step = fc.record({ isAdded: fc.boolean(), at: fc.nat(60), key: fc.constantFrom(...keys) });
    await fc.assert(
      fc.property(fc.array(step, { maxLength: 200 }), (list) => {
        const index = new ListedIndex(objects);
        const hashed = new HashedIndex(objects, (at) => keys.filter((key) => expected.get(key)!.has(at)));
        const expected = new Map(keys.map((key) => [key, new Set<number>()]));
        for (const { isAdded, at, key } of list) {
          for (const one of [index, hashed]) {
            if (isAdded) one.add(key, objects.row(idOf(at))!);
            else one.delete(key, objects.row(idOf(at))!);
          }
          if (isAdded) expected.get(key)!.add(at);
          else expected.get(key)!.delete(at);
        }
        for (const [key, found] of expected) {
          const inOrder = [...found].sort((one, other) => one - other);
          assert.deepEqual(index.find(key), inOrder);
          assert.deepEqual(hashed.find(key), inOrder);
        }
      }),
    );
  });

  it('keeps very many objects in creation order after any sequence of additions and removals', () => {
    const [objects, selection] = [new ObjectTable<number>(), new Selection()];
    for (let at = 0; at < many; at += 1) objects.set(idOf(at), at);
    const mixed = Array.from({ length: many }, (_, at) => (at * 7_919) % many);
    for (const at of mixed) selection.add(objects.row(idOf(at))!);
    const inOrder = Array.from({ length: many }, (_, at) => at);
    assert.deepEqual(selection.objectsOf(objects), inOrder);
    for (const at of mixed.slice(0, 6_000)) selection.delete(objects.row(idOf(at))!);
    const left = new Set(mixed.slice(6_000));
    assert.deepEqual(
      selection.objectsOf(objects),
      inOrder.filter((at) => left.has(at)),
    );
    for (const at of left) selection.delete(objects.row(idOf(at))!);
    assert.equal(selection.isEmpty, true);
  });

  it('behaves the same with many objects as with few', async () => {
    const objects = new ObjectTable<number>();
    for (let at = 0; at < many; at += 1) objects.set(idOf(at), at);
    const steps = fc.array(
      fc.record({ isAdded: fc.boolean(), at: fc.nat(40).map((at) => at * 20 + (at % 2) * 4_000) }),
      {
        maxLength: 120,
      },
    );
    await fc.assert(
      fc.property(steps, (list) => {
        const [selection, expected] = [new Selection(), new Set<number>()];
        for (const { isAdded, at } of list) {
          if (isAdded) selection.add(objects.row(idOf(at))!);
          else selection.delete(objects.row(idOf(at))!);
          if (isAdded) expected.add(at);
          else expected.delete(at);
          assert.equal(selection.isEmpty, expected.size === 0);
        }
        const inOrder = [...expected].sort((one, other) => one - other);
        assert.deepEqual(selection.objectsOf(objects), inOrder);
      }),
    );
  });
});
