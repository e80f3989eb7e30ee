import assert from 'node:assert/strict';
import { makeProgram } from '../../../cli/commands/commands.ts';
import { withFlags } from '../../../cli/output/recommended-commands.ts';

describe('commands in messages', () => {
  /** `@` marks where the flags belong. */
  const texts = [
    'To undo, run: shoal @service rollback web',
    'shoal @volume export a - | shoal @volume import b -',
    '"shoal @volume rm $(shoal @volume ls -q)" removes them',
    'to see how a new host joins: shoal @swarm join-token manager',
    'shoal swarm join --token TOKEN 192.0.2.1:2377',
    'run `shoal swarm leave --force` and join again',
    'run `shoal swarm join-token worker` (or manager) on a manager',
    'Otherwise run `shoal node ls` on another manager',
    'sudo shoal node ls',
    'An admin can allow it: shoal user update ci --grant-add secret:a',
    'shoal --context prod service ls',
    'chain input of table inet shoal is empty',
    'journalctl -u shoald; /usr/bin/shoal doctor',
  ];
  for (const text of texts)
    it(text, () => {
      assert.equal(withFlags(text.replaceAll('@', ''), '-H $1'), text.split('@').join('-H $1 '));
      assert.equal(withFlags(text, ''), text);
    });

  it('adds the flags to every group of commands that acts on a cluster', () => {
    const unchanged = makeProgram()
      .createHelp()
      .visibleCommands(makeProgram())
      .map((command) => command.name())
      .filter((name) => withFlags(`shoal ${name} update`, '-H h') === `shoal ${name} update`);
    assert.deepEqual(unchanged.sort(), ['completion', 'context', 'help', 'info', 'setup', 'version']);
  });
});
