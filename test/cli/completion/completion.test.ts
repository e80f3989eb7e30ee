import assert from 'node:assert/strict';
import { makeProgram } from '../../../cli/commands/commands.ts';
import { complete } from '../../../cli/completion/candidates.ts';

describe('completion', () => {
  const program = makeProgram();
  const at = (line: string) => complete(program, line.split(' '));
  const wordsAfter = (line: string) => {
    const found = at(line);
    return found.kind === 'words' ? found.words : [];
  };

  it('offers commands, flags and the values of flags', () => {
    assert.ok(wordsAfter('').includes('service'));
    assert.ok(!wordsAfter('').includes('__complete'));
    assert.ok(wordsAfter('-H unix:///x service ').includes('scale'));
    assert.ok(wordsAfter('service update --').includes('--env-add'));
    assert.deepEqual(wordsAfter('swarm join-token '), ['worker', 'manager']);
  });

  it('offers object names where an argument expects an object', () => {
    for (const [line, kind] of [
      ['service update --image a ', 'services'],
      ['service ps web ', 'services'],
      ['node rm -f ', 'nodes'],
      ['stack rm ', 'stacks'],
      ['secret rm ', 'secrets'],
      ['network inspect a ', 'networks'],
      ['volume assign ', 'volumes'],
      ['volume assign data ', 'nodes'],
    ] as const) {
      assert.deepEqual(at(line), { kind: 'names', of: kind }, line);
    }
  });

  it('leaves paths, new names and other programs’ arguments to the shell', () => {
    for (const line of ['stack deploy -c ', 'secret create ', 'task exec web.1 -- ', 'service update web ']) {
      assert.deepEqual(at(line), { kind: 'none' }, line);
    }
  });
});
