/** Checks that each flag of the docker CLI has a case in this folder, and that our own client accepts it. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { runShoal } from '../../cli/clusters/daemon.ts';
import { describeWithCorpus } from '../../corpus.ts';
import { clusterCases } from './cluster.ts';
import { listingCasesAll } from './listings.ts';
import { membershipCases } from './membership.ts';
import { objectCases } from './objects.ts';
import { serviceCreateCases } from './service-create.ts';
import { serviceUpdateCases } from './service-update.ts';

const cases = [
  ...clusterCases,
  ...membershipCases,
  ...listingCasesAll,
  ...objectCases,
  ...serviceCreateCases,
  ...serviceUpdateCases,
];
const commands = [...new Set(cases.map(({ command }) => command))];
const flagsOf = (command: string) =>
  cases.filter((one) => one.command === command && one.flag !== '').map(({ flag }) => flag);

interface Listed {
  commands: Record<string, { flags: { flag: string }[] }>;
}

describeWithCorpus('conformance: the docker CLI’s list of flags', 'docker-api', (folder) => {
  it('every listed flag has a test case', () => {
    const path = join(folder, 'cli-flags.json');
    const listed = (JSON.parse(readFileSync(path, 'utf8')) as Listed).commands;
    assert.deepEqual([...commands].sort(), Object.keys(listed).sort());
    for (const [command, { flags }] of Object.entries(listed)) {
      assert.deepEqual(flagsOf(command).sort(), flags.map(({ flag }) => flag).sort(), command);
    }
  });
});

describe('conformance: the docker CLI’s flags', () => {
  for (const command of commands) {
    it(`our own client accepts each flag of ${command}, or refuses it by name`, async () => {
      const words = command.split(' ').slice(1);
      const { stdout } = await runShoal([...words, '--help']);
      const missing = flagsOf(command).filter((flag) => !new RegExp(`${flag}(?![\\w-])`).test(stdout));
      for (const flag of missing) {
        const { status, stderr } = await runShoal([...words, flag, 'value']);
        assert.notEqual(status, 0, flag);
        assert.match(stderr, new RegExp(`${flag} .*(not supported|Allowed choices)`));
      }
    });
  }
});
