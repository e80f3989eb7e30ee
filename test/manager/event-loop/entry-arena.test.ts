import assert from 'node:assert/strict';
import { EntryArena } from '../../../manager/event-loop/entry-arena.ts';
import { isShared } from '../../../manager/event-loop/shared-memory.ts';
import type { Entry } from '../../../manager/raft/core/types.ts';

function entry(index: number, bytes: number): Entry {
  return { index, term: 1, type: 'normal', data: Buffer.alloc(bytes, index) };
}

describe('manager/event-loop/entry-arena', () => {
  it('copies large entries to memory that V8 does not count, and small entries to ordinary memory', () => {
    const room = new EntryArena();
    const sizes = [100, 10_000, 3_000_000, 3_000_000, 0, 9_000_000, 20_000];
    const entries = sizes.map((bytes, index) => entry(index + 1, bytes));
    const moved = entries.flatMap((one) => room.copy([one]));
    assert.deepEqual(
      moved.map(({ data }) => isShared(data)),
      [false, true, true, true, false, true, true],
    );
    for (const [index, one] of moved.entries()) {
      const { data, ...rest } = entries[index]!;
      assert.deepEqual({ ...one, data: undefined }, { ...rest, data: undefined });
      assert.ok(Buffer.from(data).equals(one.data), `entry ${index + 1}`);
    }
  });

  it('does not keep the large buffers that small entries arrived in', () => {
    const arena = new EntryArena();
    const arrived = Array.from({ length: 100 }, (_, index) => entry(index, 65_536));
    const kept = arrived.flatMap((one) => arena.copy([{ ...one, data: one.data.subarray(0, 1_000) }]));
    const blocks = new Set(kept.map(({ data }) => data.buffer));
    assert.ok([...blocks].reduce((bytes, block) => bytes + block.byteLength, 0) < 200_000);
    for (const { index, data } of kept) assert.deepEqual(data, Buffer.alloc(1_000, index));
  });
});
