import assert from 'node:assert/strict';
import { formatFailure, formatRecord } from '../../../cli/daemon/log-lines.ts';

const time = '2026-01-02T03:04:05.678Z';
const record = (level: number, fields: object, msg: string) =>
  `${JSON.stringify({ level, time, ...fields, msg })}\n`;

describe('lines of the log', () => {
  it('carry their level as a priority when they go to the journal', () => {
    const lines = [20, 30, 40, 50].map((level) => formatRecord(record(level, {}, 'hello'), 'text', true));
    assert.deepEqual(lines, ['<7>hello\n', '<6>hello\n', '<4>hello\n', '<3>hello\n']);
    assert.equal(formatRecord(record(40, {}, 'hello'), 'json', true), `<4>${record(40, {}, 'hello')}`);
    assert.equal(formatFailure('no disk', true), '<3>no disk\n');
  });

  it('contain the time and the level as text when they don’t go to the journal', () => {
    assert.equal(
      formatRecord(record(40, { node: 'h1' }, 'down'), 'text', false),
      `${time} warn down node=h1\n`,
    );
    assert.equal(formatFailure('no disk', false), 'shoald: no disk\n');
  });

  it('quote values that are not one word, and stay on one line', () => {
    const fields = { address: '10.0.0.1:2377', count: 2, error: 'no\nroute', names: ['a'], empty: '' };
    assert.equal(
      formatRecord(record(50, fields, 'nft failed:\n<0>syntax error\n'), 'text', true),
      '<3>nft failed:\\n<0>syntax error address=10.0.0.1:2377 count=2 error="no\\nroute" names=["a"] empty=""\n',
    );
  });
});
