import assert from 'node:assert/strict';
import type { Command } from 'commander';
import { makeProgram } from '../../../cli/commands/commands.ts';
import { examples } from '../../../cli/commands/examples.ts';
import { allCommands } from '../../../cli/commands/program.ts';
import { parseWords } from '../../../cli/flags/value-parsers.ts';
import { optionDescriptions } from '../../../proto/options/service-options.ts';

describe('cli: help', () => {
  const program = makeProgram();
  const find = (path: string, root = program): Command =>
    path.split(' ').reduce((parent, name) => parent.commands.find((one) => one.name() === name)!, root);

  function helpText(command: Command): string {
    let text = '';
    command.configureOutput({ writeOut: (part) => (text += part), getOutHelpWidth: () => 80 }).outputHelp();
    return text;
  }

  for (const [path, shown] of Object.entries(examples)) {
    it(`shows examples for ${path} that parse as valid uses of the command`, async () => {
      for (const { command } of shown) {
        assert.ok(helpText(find(path)).includes(`\n  ${command}\n`), command);
        const fresh = makeProgram();
        const ran: Command[] = [];
        for (const one of allCommands(fresh).filter(({ commands }) => commands.length === 0))
          one.action(() => void ran.push(one));
        const words = parseWords(command.split(' | ').at(-1)!, command);
        assert.equal(words[0], 'shoal');
        await fresh.parseAsync(words.slice(1), { from: 'user' });
        assert.ok(ran.length === 1 && ran[0] === find(path, fresh), command);
      }
    });
  }

  it('is the same when only the named command is declared', () => {
    for (const command of program.commands) {
      const alone = makeProgram(['-H', 'ssh://node', '--context=stack', command.name()]);
      const texts = (root: Command) => allCommands(find(command.name(), root)).map(helpText);
      assert.deepEqual(texts(alone), texts(program));
    }
    const names = (...words: string[]) => makeProgram(words).commands.map((one) => one.name());
    assert.deepEqual(names('-c', 'node', 'service', 'ls'), ['service']);
    assert.deepEqual(names('--help', 'service'), names());
  });

  it('begins with the most used flags and commands', () => {
    assert.match(helpText(find('service create')), /\nCommon options:\n {2}--name /);
    assert.match(helpText(find('service update')), /\nCommon options:\n {2}--image /);
    assert.match(helpText(program), /\nApplications:\n {2}compose /);
  });

  it('puts either all or none of a list’s flags and commands into groups, and always groups long lists', () => {
    for (const command of allCommands(program)) {
      const help = command.createHelp();
      const flags = help.visibleOptions(command).map((one) => [one.name(), one.helpGroupHeading]);
      const commands = help.visibleCommands(command).map((one) => [one.name(), one.helpGroup()]);
      for (const items of [flags, commands]) {
        const ungrouped = items.filter(([, heading]) => !heading).map(([name]) => name);
        if (items.length > 12 || ungrouped.length < items.length)
          assert.deepEqual(ungrouped, [], `add them to a group of "${command.name()}" in help.ts`);
      }
    }
  });

  it('lists every flag that a service option declares under service create', () => {
    const flags = find('service create').options.map(({ long }) => long);
    const missing = optionDescriptions.filter(({ flag }) => flag !== null && !flags.includes(flag));
    assert.deepEqual(missing, []);
  });
});
