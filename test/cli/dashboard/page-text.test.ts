import assert from 'node:assert/strict';
import fc from 'fast-check';
import { environmentEdit } from '../../../cli/dashboard/page/actions/environment-edit.ts';
import { changeLines } from '../../../cli/dashboard/page/data/change-text.ts';
import { logParser } from '../../../cli/dashboard/page/data/log-lines.ts';
import { cutOff, shellLine, withLocalTimes } from '../../../cli/dashboard/page/data/text.ts';
import { splitWords } from '../../../proto/syntax/command-line.ts';

describe('dashboard: texts of the page', () => {
  it('quotes any words of a command line', () => {
    fc.assert(
      fc.property(fc.array(fc.string()), (words) => assert.deepEqual(splitWords(shellLine(words)), words)),
      { seed: 1 },
    );
  });

  it('changes only the variables that were edited', () => {
    const before = ['A=1', 'B=2', 'C=3', 'KEY=two\nlines'];
    const { flags, apply } = environmentEdit(before, 'A=1\n\n # a comment\nB=x=y');
    assert.deepEqual(flags, ['--env-rm', 'C', '--env-add', 'B=x=y']);
    assert.deepEqual(apply([...before, 'NEW=4']), ['A=1', 'KEY=two\nlines', 'NEW=4', 'B=x=y']);
  });

  it('writes a change with units and without JSON, and hides values until they are asked for', () => {
    const cases: [stored: string, hidden: string, shown?: string][] = [
      ['created', 'created'],
      ['ContainerSpec.Secrets key.SecretID: a1 → b2', 'ContainerSpec.Secrets key: another version'],
      ['UpdateConfig.Delay: 500000000 → 90000000000', 'UpdateConfig.Delay: 500ms → 1m30s'],
      [
        'rollback to 2: Resources: (not set) → {"Limits":{"NanoCPUs":500000000,"MemoryBytes":1048576}}',
        'rollback to 2: Resources: (not set) → Limits (NanoCPUs 0.5 CPUs, MemoryBytes 1 MiB)',
      ],
      [
        'ContainerSpec.Env: -KEY=a; b +KEY=c +B=1; Mode.Replicas: 1 → 2',
        'ContainerSpec.Env: KEY B (hidden)\nMode.Replicas: 1 → 2',
        'ContainerSpec.Env: -KEY=a; b +KEY=c +B=1\nMode.Replicas: 1 → 2',
      ],
      [
        'db: created; web: ContainerSpec.Env: (not set) → ["KEY=a","B=1"]',
        'db: created\nweb: ContainerSpec.Env: KEY B (hidden)',
        'db: created\nweb: ContainerSpec.Env: (not set) → KEY=a, B=1',
      ],
      [
        'ContainerSpec.Args: ["-p","a"] → (not set)',
        'ContainerSpec.Args: (hidden)',
        'ContainerSpec.Args: -p, a → (not set)',
      ],
      [
        'LogDriver.Options.token: a → b',
        'LogDriver.Options.token: (hidden)',
        'LogDriver.Options.token: a → b',
      ],
      ['Labels.auth: 1 → 2', 'Labels.auth: (hidden)', 'Labels.auth: 1 → 2'],
      ['Labels.shoal.cron: @daily → @hourly', 'Labels.shoal.cron: @daily → @hourly'],
    ];
    for (const [stored, hidden, shown = hidden] of cases)
      assert.deepEqual(
        [false, true].map((shows) => changeLines(stored, shows).join('\n')),
        [hidden, shown],
      );
  });

  it('writes the times in a reason in local time, with the date unless it is today', () => {
    const at = (day: number) => new Date(2026, 11, day, 14, 3, 5);
    const text = `since ${at(24).toISOString()}, until ${at(26).toISOString()}`;
    assert.equal(withLocalTimes(text, at(26).getTime()), 'since Dec 24 2026 14:03:05, until 14:03:05');
  });

  it('never leaves out just one item', () => {
    assert.deepEqual(cutOff([1, 2, 3], 2), [[1, 2, 3], 0]);
    assert.deepEqual(cutOff([1, 2, 3, 4], 2), [[1, 2], 2]);
  });

  it('reads logs with and without frames, wherever the chunks end', () => {
    const line = Buffer.from('TIME a=b,com.docker.swarm.task.id=t1 \x1b[31m grün\r\n');
    for (const hasFrames of [true, false]) {
      const head = Buffer.from(hasFrames ? [2, 0, 0, 0, 0, 0, 0, line.length] : []);
      const bytes = Buffer.concat([head, line, head, line]);
      const expected = { time: 'TIME', taskId: 't1', text: ' grün', isError: hasFrames };
      for (let cut = 0; cut < bytes.length; cut++) {
        assert.deepEqual([bytes.subarray(0, cut), bytes.subarray(cut)].flatMap(logParser(hasFrames)), [
          expected,
          expected,
        ]);
      }
    }
  });
});
