import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import { environmentEdit } from '../../../cli/dashboard/page/actions/environment-edit.ts';
import { changeLines } from '../../../cli/dashboard/page/data/change-text.ts';
import { logParser } from '../../../cli/dashboard/page/data/log-lines.ts';
import { cutOff, withLocalTimes } from '../../../cli/dashboard/page/data/text.ts';
import type { ServiceSpec } from '../../../proto/objects/objects.ts';
import { fieldChanges } from '../../../proto/objects/spec-diff.ts';
import { splitWords } from '../../../proto/syntax/command-line.ts';
import { shellLine } from '../../../proto/syntax/shell-line.ts';

describe('dashboard: texts of the page', () => {
  it('quotes arbitrary arguments of a command line', async () => {
    await fc.assert(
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

  it('formats a change with units and without JSON, and hides values until they are requested', () => {
    const service = (container: object, more: object = {}, template: object = {}) =>
      ({
        Name: 'web',
        Labels: { a: '1', 'shoal.cron': '@daily' },
        Mode: { Replicated: { Replicas: 1 } },
        ...more,
        TaskTemplate: { ContainerSpec: { Image: 'web', ...container }, ...template },
      }) as ServiceSpec;
    const secret = (SecretID: string) => service({ Secrets: [{ SecretName: 'key', SecretID }] });
    const delay = (Delay: number) => service({}, { UpdateConfig: { Parallelism: 1, Delay } });
    const logs = (token: string) => service({}, {}, { LogDriver: { Name: 'splunk', Options: { token } } });
    const plain = service({});
    const cases: [before: ServiceSpec, after: ServiceSpec, hidden: string, shown?: string][] = [
      [secret('a1'), secret('b2'), 'ContainerSpec.Secrets key: another version'],
      [delay(5e8), delay(9e10), 'UpdateConfig.Delay: 500ms → 1m30s'],
      [
        plain,
        service({}, {}, { Resources: { Limits: { NanoCPUs: 5e8, MemoryBytes: 2 ** 20 } } }),
        'Resources: (not set) → Limits (NanoCPUs 0.5 CPUs, MemoryBytes 1 MiB)',
      ],
      [
        service({ Env: ['KEY=a; Mode.Replicas: b'] }),
        service({ Env: ['KEY=c +SECRET=d', 'B=1'] }, { Mode: { Replicated: { Replicas: 2 } } }),
        'Mode.Replicas: 1 → 2\nContainerSpec.Env: ~KEY +B (values hidden)',
        'Mode.Replicas: 1 → 2\nContainerSpec.Env: -KEY=a; Mode.Replicas: b +KEY=c +SECRET=d +B=1',
      ],
      [
        plain,
        service({ Env: ['KEY=a', 'B=1'] }),
        'ContainerSpec.Env: +KEY +B (values hidden)',
        'ContainerSpec.Env: (not set) → KEY=a, B=1',
      ],
      [
        service({ Args: ['-p', 'a'] }),
        plain,
        'ContainerSpec.Args: (hidden)',
        'ContainerSpec.Args: -p, a → (not set)',
      ],
      [logs('a'), logs('b'), 'LogDriver.Options.token: (hidden)', 'LogDriver.Options.token: a → b'],
      [
        plain,
        service({}, { Labels: { a: '2', 'shoal.cron': '@hourly' } }),
        'Labels.a: (hidden)\nLabels.shoal.cron: @daily → @hourly',
        'Labels.a: 1 → 2\nLabels.shoal.cron: @daily → @hourly',
      ],
    ];
    for (const [before, after, hidden, shown = hidden] of cases) {
      const Updates = [
        { Summary: 'db: created', Changes: [] },
        { Summary: 'web', Changes: fieldChanges(before, after) },
      ];
      assert.deepEqual(
        [false, true].map((shows) => changeLines({ Updates }, shows).join('\n')),
        [hidden, shown].map((text) => `db: created\nweb: ${text}`),
      );
    }
  });

  it('formats the times in a reason in local time, with the date unless it is today', () => {
    const at = (day: number) => new Date(2026, 11, day, 14, 3, 5);
    const text = `since ${at(24).toISOString()}, until ${at(26).toISOString()}`;
    assert.equal(withLocalTimes(text, at(26).getTime()), 'since Dec 24 2026 14:03:05, until 14:03:05');
  });

  it('does not shorten a list when only one item would be hidden', () => {
    assert.deepEqual(cutOff([1, 2, 3], 2), [[1, 2, 3], 0]);
    assert.deepEqual(cutOff([1, 2, 3, 4], 2), [[1, 2], 2]);
  });

  it('parses framed and unframed logs, however the input is split into chunks', () => {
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
