import assert from 'node:assert/strict';
import type { Mount, ServiceSpec } from '../../../proto/objects/objects.ts';
import { changeLine, fieldChanges, lineWithoutSecrets, shortened } from '../../../proto/objects/spec-diff.ts';

const spec = (container: Partial<ServiceSpec['TaskTemplate']['ContainerSpec']>): ServiceSpec => ({
  Name: 'db',
  Labels: {},
  Mode: { Replicated: { Replicas: 1 } },
  TaskTemplate: { ContainerSpec: { Image: 'postgres', ...container } },
});
const mounts = (...sources: [string, string][]): Mount[] =>
  sources.map(([Source, Target]) => ({ Type: 'bind', Source, Target }));
const differencesOf = (before: ServiceSpec, after: ServiceSpec) =>
  fieldChanges(before, after).map(changeLine);

describe('the difference between two specs', () => {
  it('is reported for each item of a list, however long the list is', () => {
    const same: [string, string][] = [
      ['/srv/config/postgres', '/etc/postgresql'],
      ['/srv/backup/postgres', '/backup'],
    ];
    const before = spec({ Mounts: mounts(...same, ['/srv/old', '/data']) });
    const after = spec({ Mounts: mounts(...same, ['/srv/new', '/data'], ['/tmp', '/t']) });
    assert.deepEqual(differencesOf(before, after), [
      'ContainerSpec.Mounts /data.Source: /srv/old → /srv/new',
      'ContainerSpec.Mounts /t: (not set) → {"Type":"bind","Source":"/tmp","Target":"/t"}',
    ]);
  });

  it('lists added and removed items when the items of a list don’t depend on each other', () => {
    const differences = differencesOf(spec({ Env: ['A=1', 'V=1'] }), spec({ Env: ['A=1', 'V=2', 'W=3'] }));
    assert.deepEqual(differences, ['ContainerSpec.Env: -V=1 +V=2 +W=3']);
  });

  it('is one line for each field, with the values as people write them', () => {
    const routed = (label: string) => ({ ...spec({}), Labels: { 'shoal.route': label } });
    const built = (digits: string) => spec({ Image: `app@sha256:${digits.padEnd(64, '0')}` });
    const checked = (StartPeriod: number) => spec({ Healthcheck: { StartPeriod, Retries: 3 } });
    const table: [ServiceSpec, ServiceSpec, RegExp][] = [
      [routed('a.test=80\n'), routed('b.test=80\n'), /^Labels.shoal.route: a.test=80 → b.test=80$/],
      [spec({}), routed('a.test=80\nb.test=80\n'), /: \(not set\) → .*a.test=80,b.test=80/],
      [routed('a.test=80'), routed('a.test=80\n'), /: a.test=80 → a.test=80\\n$/],
      [spec({ Env: ['A=1'] }), spec({ Env: ['A=1\n2'] }), /: -A=1 \+A=1\\n2$/],
      [checked(60e9), checked(180e9), /StartPeriod: 1m0s → 3m0s$/],
      [spec({}), checked(5e8), /"StartPeriod":"500ms"/],
      [built('a'), built('b'), /: app@sha256:a0{11} → app@sha256:b0{11}$/],
    ];
    for (const [before, after, expected] of table)
      assert.match(differencesOf(before, after).join('\n'), expected);
  });

  it('shows only the differing part of a long text', () => {
    const start = 'x'.repeat(200);
    const [line] = differencesOf(spec({ User: `${start}old` }), spec({ User: `${start}new` }));
    assert.equal(line, `ContainerSpec.User: …${'x'.repeat(20)}old → …${'x'.repeat(20)}new`);
  });

  it('is shortened to a size limit, and a value that may be secret keeps that mark when it is shortened', () => {
    const Options = { password: 'x'.repeat(2_000) };
    const VolumeOptions = { DriverConfig: { Name: 'nfs', Options } };
    const Args = Array.from({ length: 500 }, (_, at) => `word${at}`);
    const after = spec({
      Args,
      Mounts: [{ Type: 'volume', Source: 'data', Target: '/data', VolumeOptions }],
    });
    const changes = fieldChanges(spec({}), after).map(shortened);
    assert.deepEqual(changes.map(({ Field, MayBeSecret }) => [Field, MayBeSecret]).sort(), [
      ['ContainerSpec.Args', true],
      ['ContainerSpec.Mounts', true],
    ]);
    assert.ok(JSON.stringify(changes).length < 600);
  });

  it('keeps a change at the end of a long script when it is shortened', () => {
    const script = (end: string) => spec({ Args: ['sh', '-c', `${'true; '.repeat(300)}${end}`] });
    const [change] = fieldChanges(script('old'), script('new')).map(shortened);
    assert.match(changeLine(change!), /old.* → .*new/);
  });
});

describe('a difference without secret values', () => {
  const Field = 'ContainerSpec.Env';
  for (const [change, line] of [
    [{ Field, Removed: ['A=1', 'B=x=y'], Added: ['B=2', 'C=3'] }, `${Field}: -A ~B +C (values hidden)`],
    [{ Field, To: ['A=1'] }, `${Field}: +A (values hidden)`],
    [{ Field, From: ['A=1'] }, `${Field}: -A (values hidden)`],
    [{ Field: 'ContainerSpec.Args', To: ['-p', 'x'], MayBeSecret: true }, 'ContainerSpec.Args: (hidden)'],
    [{ Field: 'ContainerSpec.Image', From: 'a', To: 'b' }, 'ContainerSpec.Image: a → b'],
  ] as const)
    it(`is written as "${line}"`, () => assert.equal(lineWithoutSecrets(change), line));
});
