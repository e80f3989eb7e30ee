import assert from 'node:assert/strict';
import {
  docker,
  shoal,
  shoalLine,
  withCommandsFor,
  withPlainCommands,
} from '../../../proto/syntax/recommended-commands.ts';

describe('recommended commands', () => {
  const target = { cluster: "-H '$&'", project: '-p shop' };
  const ofUser = 'the label "shoal volume rm db" is invalid';

  for (const [written, forPeople, forPrograms] of [
    [
      `${shoal} volume export a - | ${shoal} volume import b -`,
      "shoal -H '$&' volume export a - | shoal -H '$&' volume import b -",
      'shoal volume export a - | shoal volume import b -',
    ],
    [`run "${shoal} compose up"`, `run "shoal -H '$&' compose -p shop up"`, 'run "shoal compose up"'],
    [shoalLine(['image', 'push', 'a b']), "shoal -H '$&' image push 'a b'", "shoal image push 'a b'"],
    [`use "${docker} swarm init"`, `use "shoal -H '$&' swarm init"`, 'use "docker swarm init"'],
    [ofUser, ofUser, ofUser],
  ] as const)
    it(forPrograms, () => {
      assert.equal(withCommandsFor(target, written), forPeople);
      assert.equal(withCommandsFor({}, written), forPrograms.replace('docker', 'shoal'));
      assert.equal(withPlainCommands(written), forPrograms);
    });
});
