import assert from 'node:assert/strict';
import { sentenceTests } from './tested-sentences.ts';

describe('the search for code that depends on the wording of a message', () => {
  const writer = `fail('starting container failed: no such file', 'see shoal service why web');
    say("can't create vxlan links", 'stop it, or serve routes on other nodes', 'not running', 'A: 1 → 2');`;

  for (const [code, isFound] of [
    ['return error.message.includes(node);', true],
    ['return problems.some(({ Cause }) => Cause.includes(Reason));', true],
    ['return Status.Err?.startsWith(prefix);', true],
    ["return asked.AddressWarning.split('. ');", true],
    ['return Remedy.replace(/ SERVICE$/, name);', true],
    ['return /busy/.test(messageOf(error));', true],
    ["const failure = 'starting container failed';\nreturn text.startsWith(failure);", true],
    ["return line(one).includes('shoal service why');", true],
    ["return /can't create vxlan/.test(reason);", true],
    ["return text.replace(/, or serve routes on other nodes.*/, '');", true],
    ["return health.word === 'not running';", true],
    ["return values.split(' → ');", true],
    ['return /wrong password/.test(stderr);', false],
    ["return State.endsWith('failed');", false],
    ['return stored.Message === Message;', false],
    ["return messageOf(error).split('\\n')[0];", false],
  ] as const) {
    it(`${isFound ? 'finds' : 'accepts'} ${code.replace('\n', ' ')}`, () => {
      assert.equal(sentenceTests([writer, code])(code).length > 0, isFound);
    });
  }
});
