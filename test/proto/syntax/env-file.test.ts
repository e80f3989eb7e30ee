import assert from 'node:assert/strict';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { parseEnvFile } from '../../../proto/syntax/env-file.ts';
import { decodeTextFile } from '../../../proto/syntax/text-file.ts';

const refuses = (read: () => unknown, message: RegExp) =>
  assert.throws(read, (error) => isShoalError(error, 'invalid-argument') && message.test(error.message));

describe('text files', () => {
  const text = 'services:\r\n  größe: 1\r\n';
  const utf16 = Buffer.from(`\ufeff${text}`, 'utf16le');
  const saved: [string, Uint8Array][] = [
    ['UTF-8', Buffer.from(text)],
    ['UTF-8 with a byte order mark', Buffer.from(`\ufeff${text}`)],
    ['UTF-16, as PowerShell writes it', utf16],
    ['UTF-16 with the higher byte first', Buffer.from(utf16).swap16()],
  ];
  for (const [encoding, content] of saved) {
    it(`are read as ${encoding}`, () => assert.equal(decodeTextFile('x.yml', content), text));
  }

  it('are refused when a line is not UTF-8, with the line’s number', () => {
    refuses(() => decodeTextFile('db.env', Buffer.from('A=1\nB=gr\xfcn\n', 'latin1')), /^db\.env:2: .*UTF-8/);
    refuses(() => decodeTextFile('x', Buffer.from('\xfcber', 'latin1')), /^x:1: /);
    refuses(() => decodeTextFile('x', Buffer.from([0xff, 0xfe, 0x41])), /damaged UTF-16/);
  });
});

describe('env files', () => {
  const read = (text: string) => parseEnvFile('.env', Buffer.from(text));

  it('have a variable on each line that is neither empty nor a comment', () => {
    assert.deepEqual(read('\ufeff# a comment\n\nA=1\r\n  B\nC=x # y \nD==\n'), [
      ['A', '1'],
      ['B', undefined],
      ['C', 'x # y '],
      ['D', '='],
    ]);
  });

  it('may have any system’s line endings', () => {
    for (const end of ['\n', '\r\n', '\r']) {
      assert.deepEqual(read(`A=1${end}B=2${end}`), [
        ['A', '1'],
        ['B', '2'],
      ]);
    }
  });

  it('are refused when a line has no variable, with the line’s number', () => {
    refuses(() => read('A=1\n=2\n'), /^\.env:2: "" is not the name/);
    refuses(() => read('export A=1\n'), /^\.env:1: "export A" is not the name/);
  });
});
