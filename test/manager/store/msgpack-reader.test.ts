import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { Packr } from 'msgpackr';
import { MsgpackReader } from '../../../manager/store/msgpack-reader.ts';

const packr = new Packr({ useRecords: false, moreTypes: false });

/** Generates any value that an object may contain. Lengths are just below and just above each of MessagePack's size limits. */
const values = fc.letrec((tie) => ({
  value: fc.oneof(
    { maxDepth: 3 },
    fc.constantFrom(null, true, false),
    fc.integer(),
    fc.maxSafeInteger(),
    fc.double({ noNaN: true }),
    fc.string({ unit: 'binary', maxLength: 40 }),
    fc.constantFrom(31, 32, 255, 256, 65_535, 65_536).map((length) => 'ü'.repeat(length)),
    fc.uint8Array({ maxLength: 300 }).map((bytes) => Buffer.from(bytes)),
    fc.array(tie('value'), { maxLength: 20 }),
    fc.dictionary(fc.string({ maxLength: 8 }), tie('value'), { maxKeys: 20, noNullPrototype: true }),
  ),
})).value;

describe('manager/store/msgpack-reader', () => {
  it('reads consecutive MessagePack values', async () => {
    await fc.assert(
      fc.property(fc.array(values, { minLength: 1, maxLength: 12 }), fc.nat(4), (list, atOnce) => {
        const reader = new MsgpackReader(
          Buffer.concat(list.map((value) => Buffer.from(packr.pack(value)))),
          packr,
        );
        const read: unknown[] = [];
        while (read.length < list.length) {
          read.push(...reader.values(Math.min(1 + atOnce, list.length - read.length)));
        }
        reader.requireEnd();
        assert.deepEqual(
          read,
          list.map((value) => packr.unpack(packr.pack(value))),
        );
      }),
      { numRuns: 60 },
    );
  });

  it('refuses incomplete values and extra bytes', async () => {
    await fc.assert(
      fc.property(values, fc.double({ min: 0, max: 0.999, noNaN: true }), (value, share) => {
        const whole = Buffer.from(packr.pack(value));
        const cut = new MsgpackReader(whole.subarray(0, Math.floor(whole.length * share)), packr);
        assert.throws(() => cut.value(), RangeError);
        const longer = new MsgpackReader(Buffer.concat([whole, whole]), packr);
        longer.value();
        assert.throws(() => longer.requireEnd(), RangeError);
      }),
      { numRuns: 60 },
    );
  });

  it('returns the length of a map or an array, and refuses other values', () => {
    for (const length of [0, 1, 15, 16, 60_000]) {
      const list = Array.from({ length }, (_, at) => at);
      assert.equal(new MsgpackReader(packr.pack(list), packr).arrayHead(), length);
      const map = Object.fromEntries(list.map((at) => [`k${at}`, at]));
      assert.equal(new MsgpackReader(packr.pack(map), packr).mapHead(), length);
      assert.throws(() => new MsgpackReader(packr.pack(map), packr).arrayHead(), RangeError);
    }
    assert.throws(() => new MsgpackReader(new Uint8Array(), packr).mapHead(), RangeError);
  });
});
