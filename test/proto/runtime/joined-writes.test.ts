import assert from 'node:assert/strict';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { JoinedWrites } from '../../../proto/runtime/joined-writes.ts';

describe('runtime/joined-writes', () => {
  it('writes once in each turn, and earlier when it is flushed or has 64 KiB', async () => {
    const writes: string[] = [];
    const output = new JoinedWrites({ write: (bytes) => writes.push(String(bytes)) });
    const write = (text: string) => output.write(Buffer.from(text));
    for (const text of ['a', 'b']) write(text);
    await nextTurn();
    write('c');
    output.flush();
    const large = 'x'.repeat(64 * 1024);
    write(large);
    assert.deepEqual(writes, ['ab', 'c', large]);
    await nextTurn();
    assert.equal(writes.length, 3);
  });
});
