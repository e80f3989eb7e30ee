import assert from 'node:assert/strict';
import type { Command } from 'commander';
import { makeProgram } from '../../../cli/commands/commands.ts';
import { lineOf } from '../report.ts';
import { metricsOf } from './limits.ts';
import { commandOf, everydaySteps, nameOf, ownSteps, rareSteps, untimed } from './steps.ts';
import type { Link } from './user.ts';

const steps = [...everydaySteps, ...rareSteps, ...ownSteps];

function listedCommands(parent: Command): string[] {
  const listed = parent.commands.filter((one) => parent.createHelp().visibleCommands(parent).includes(one));
  return listed.flatMap((command) => {
    const verbs = listedCommands(command).map((verb) => `${command.name()} ${verb}`);
    return verbs.length > 0 ? verbs : command.name();
  });
}

describe('bench: the steps of commands', () => {
  it('have every command of the reference, unless there is a reason', () => {
    const covered = [...new Set(steps.map(commandOf)), ...Object.keys(untimed)];
    assert.deepEqual(covered.toSorted(), listedCommands(makeProgram()).toSorted());
  });

  it('have different names', () => {
    assert.deepEqual(steps.map(nameOf), [...new Set(steps.map(nameOf))]);
  });

  it('break each of their limits separately', () => {
    const broken = (
      name: string,
      link: Link,
      times: { ours: number; peer: number; firstOutput?: number },
    ) => {
      const { ours, peer, firstOutput = ours } = times;
      const step = steps.find((one) => nameOf(one) === name)!;
      const metrics = metricsOf(
        { step, name, ours: [ours], peer: [peer], firstOutputs: [firstOutput] },
        link,
      );
      return metrics.filter((metric) => !lineOf('commands', metric).holds).map((metric) => metric.name);
    };
    assert.deepEqual(broken('compose ps', 'socket', { ours: 900, peer: 1_000 }), []);
    assert.deepEqual(broken('compose ps', 'ssh', { ours: 900, peer: 1_000 }), ['compose ps']);
    assert.deepEqual(broken('compose ps', 'socket', { ours: 1_100, peer: 2_000 }), ['compose ps, alone']);
    assert.deepEqual(broken('doctor', 'socket', { ours: 2_100, peer: 0 }), ['doctor, first output']);
    assert.deepEqual(broken('doctor', 'socket', { ours: 9_000, peer: 0, firstOutput: 1_200 }), []);
  });
});
