/** Tests the value syntax that flags and compose files share, with tables of inputs and expected results. */
import assert from 'node:assert/strict';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { splitWords } from '../../../proto/syntax/command-line.ts';
import { parseDuration, parseDurationMs } from '../../../proto/syntax/duration.ts';
import { parsePorts } from '../../../proto/syntax/port-syntax.ts';
import { parseBytes, parseCpus } from '../../../proto/syntax/quantity.ts';

/** Defines one test for each row. A row without an expected value must be invalid. */
function table<T>(name: string, read: (text: string) => T, rows: [string, T?][]): void {
  describe(name, () => {
    for (const [text, meaning] of rows) {
      it(meaning === undefined ? `refuses ${JSON.stringify(text)}` : `reads ${JSON.stringify(text)}`, () => {
        if (meaning === undefined)
          assert.throws(
            () => read(text),
            (error) => isShoalError(error, 'invalid-argument'),
          );
        else assert.deepEqual(read(text), meaning);
      });
    }
  });
}

describe('syntax of values', () => {
  table('durations', parseDuration, [
    ['0', 0],
    ['10s', 10e9],
    ['1m30s', 90e9],
    ['1.5h', 5400e9],
    ['.5s', 5e8],
    ['1.s', 1e9],
    ['500ms', 5e8],
    ['3us', 3000],
    ['99999999h'],
    ['10'],
    ['ten'],
    ['10s!'],
    [''],
    ['-5s'],
    ['1'.repeat(200)],
  ]);

  it('parses the durations of service options, and rejects invalid durations', () => {
    const rows = { '1h30m': 5_400_000, '1.5s': 1_500, '10000000h': 36e12 };
    for (const [text, durationMs] of Object.entries(rows)) assert.equal(parseDurationMs(text), durationMs);
    for (const text of ['0', '3us', '.5s', '1.s', 'x', '']) assert.equal(parseDurationMs(text), undefined);
  });

  table('sizes', parseBytes, [
    ['0', 0],
    ['1048576', 1048576],
    ['512M', 512 * 2 ** 20],
    ['512mb', 512 * 2 ** 20],
    ['1.5g', 1.5 * 2 ** 30],
    ['2GiB', 2 * 2 ** 30],
    ['4k', 4096],
    ['10b', 10],
    ['1 g', 2 ** 30],
    ['2p', 2 ** 51],
    ['1.9', 1],
    ['x'],
    ['-1'],
    ['1x'],
    ['1ib'],
    ['512Mi'],
    ['9999999p'],
  ]);

  table('processors', parseCpus, [
    ['0.5', 5e8],
    ['2', 2e9],
    ['.25', 25e7],
    ['1e-1', 1e8],
    ['0.1234567890', 123456789],
    ['1/2', 5e8],
    ['1/3'],
    ['1/0'],
    ['0.1234567891'],
    ['1e-10'],
    ['99999999999'],
    ['.'],
    [''],
    ['a'],
    ['-1'],
  ]);

  table('command lines', splitWords, [
    ['sh -c "echo \'a b\'"', ['sh', '-c', "echo 'a b'"]],
    ["a 'b c' d\\ e", ['a', 'b c', 'd e']],
    ['"a\\"b\\c"', ['a"b\\c']],
    ['', []],
    ['""', ['']],
    ['a # b\nc#d "#e"', ['a', 'c#d', '#e']],
    ['a "b'],
    ["a 'b"],
    ['a\\'],
  ]);

  table('ports', (text) => parsePorts(text, 100), [
    ['80', [{ Protocol: 'tcp', TargetPort: 80, PublishMode: 'ingress' }]],
    [':80', [{ Protocol: 'tcp', TargetPort: 80, PublishMode: 'ingress' }]],
    ['53:53/UDP', [{ Protocol: 'udp', TargetPort: 53, PublishedPort: 53, PublishMode: 'ingress' }]],
    [
      '[::1]:8080:80',
      [{ Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress', HostIP: '::1' }],
    ],
    [
      '8080-8081:80-81',
      [
        { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress' },
        { Protocol: 'tcp', TargetPort: 81, PublishedPort: 8081, PublishMode: 'ingress' },
      ],
    ],
    [
      '8080-8081:80',
      [
        { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8080, PublishMode: 'ingress' },
        { Protocol: 'tcp', TargetPort: 80, PublishedPort: 8081, PublishMode: 'ingress' },
      ],
    ],
    ['8080-8082:80-81'],
    ['1-101:1-101'],
    ['81-80'],
    ['80-81-82'],
    ['127.0.0.1:80'],
    ['0'],
    ['65536'],
    ['80/icmp'],
    [''],
  ]);
});
