/** Tests the edges of the rule for secret values. test/cli/access/secret-values.test.ts searches the outputs of a real daemon. */
import assert from 'node:assert/strict';
import type { ContainerSpec, ServiceSpec } from '../../../proto/objects/objects.ts';
import { serviceWithoutSecrets, withoutValuesOf } from '../../../proto/objects/secret-values.ts';
import { optionDescriptions } from '../../../proto/options/service-options.ts';
import { quotedOutput, splitOutput } from '../../../proto/syntax/program-output.ts';

const spec = (container: Partial<ContainerSpec>, Labels = {}): ServiceSpec => ({
  Name: 'db',
  Labels,
  Mode: {},
  TaskTemplate: { ContainerSpec: { Image: 'postgres', ...container } },
});

describe('secret values', () => {
  it('include each option that is a command, even where other labels stay', () => {
    const commands = optionDescriptions.filter(({ argument }) => argument === '<command>');
    const labels = Object.fromEntries([['team', 'a'], ...commands.map(({ label }) => [label, 'a'])]);
    const { Labels } = serviceWithoutSecrets(spec({}, labels), { keepsLabels: true });
    assert.deepEqual(Object.values(Labels), ['a', ...commands.map(() => '(hidden)')]);
  });

  for (const [Test, shown] of [
    [['NONE'], ['NONE']],
    [
      ['CMD', 'ping', '-a', 'x'],
      ['CMD', '(hidden)'],
    ],
    [['ping -a x'], ['(hidden)']],
  ] as [string[], string[]][])
    it(`leave ${shown} of the health check ${Test}`, () => {
      const { ContainerSpec } = serviceWithoutSecrets(spec({ Healthcheck: { Test } })).TaskTemplate;
      assert.deepEqual(ContainerSpec.Healthcheck?.Test, shown);
    });

  const DriverConfig = { Name: 'local', Options: { device: '//nas/files', o: 'addr=nas,pass=swordfish' } };
  const Mounts = [{ Type: 'volume' as const, Target: '/data', VolumeOptions: { DriverConfig } }];
  for (const [container, error, shown = error] of [
    [{ Args: ['psql -W "a b"'] }, 'exec: "psql -W \\"a b\\"": not found', 'exec: "(hidden)": not found'],
    [{ Args: ['keycloak'] }, 'exec: "keycloak": not found'],
    [{ Env: ['PASSWORD=postgres'] }, 'No such image: postgres'],
    [
      { Mounts },
      'mount //nas/files, data: addr=192.0.2.9,pass=swordfish',
      'mount //nas/files, data: addr=192.0.2.9,(hidden)',
    ],
  ] as [Partial<ContainerSpec>, string, string?][])
    it(`leave of an engine's error: ${shown}`, () =>
      assert.equal(withoutValuesOf(spec(container), error), shown));
});

describe('a program’s output in a sentence', () => {
  it('can’t end its own quote, and stays quoted if the sentence is shortened', () => {
    const text = `it failed${quotedOutput(`${quotedOutput('a')} swordfish!`)}, twice`;
    assert.equal(splitOutput(text).sentence, 'it failed, twice');
    assert.equal(splitOutput(text.slice(0, text.indexOf('!'))).sentence, 'it failed');
  });
});
