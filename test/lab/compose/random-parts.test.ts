/** Tests the pure parts of the random comparison with Compose. */
import assert from 'node:assert/strict';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { documentedDifferences } from './documented-differences.ts';
import { allowed, faultOfCompose } from './random/allowed.ts';
import { commandsPerSequence, sequenceOf } from './random/generator.ts';
import { OpenTrials } from './random/open-trials.ts';
import { type Sequence, stepText } from './random/sequence.ts';
import { shrink } from './random/shrink.ts';

describe('the random comparison with Compose', () => {
  it('allows only differences that the documentation explains', () => {
    const page = documentedDifferences();
    assert.deepEqual(
      allowed.map(({ reason }) => reason).filter((reason) => !page.includes(reason)),
      [faultOfCompose],
    );
  });

  it('continues with the trials that have not agreed, and takes fresh ones only after all have', () => {
    const folder = mkdtempSync(join(tmpdir(), 'shoal-trials-'));
    const trialsOf = (seed: number) => ([2, 5] as const).map((version) => ({ seed, version }));
    const run = (seed: number) => new OpenTrials(join(folder, 'open.json'), trialsOf(seed));
    try {
      run(1);
      run(2).onAgreed({ seed: 1, version: 5 });
      assert.deepEqual(run(3).trials, [{ seed: 1, version: 2 }]);
      run(4).onAgreed({ seed: 1, version: 2 });
      assert.deepEqual(run(5).trials, trialsOf(5));
    } finally {
      rmSync(folder, { recursive: true });
    }
  });

  it('makes the same ten commands from the same seed', () => {
    assert.deepEqual(sequenceOf(7), sequenceOf(7));
    assert.notDeepEqual(sequenceOf(7), sequenceOf(8));
    assert.equal(sequenceOf(7).steps.filter((step) => 'command' in step).length, commandsPerSequence);
  });

  it('shrinks a sequence to the steps and services that its failure needs', async () => {
    const fault = /compose [^\n]*up.*\(tag latest\).*compose [^\n]*run[^\n]*$/s;
    const upToFault = ({ steps, ...rest }: Sequence) => {
      const end = steps.findIndex((_, at) =>
        fault.test(
          steps
            .slice(0, at + 1)
            .map(stepText)
            .join('\n'),
        ),
      );
      return end < 0 ? undefined : { ...rest, steps: steps.slice(0, end + 1) };
    };
    const failing = Array.from({ length: 100 }, (_, seed) => upToFault(sequenceOf(seed)) ?? []).flat();
    assert.ok(failing.length > 10);
    for (const sequence of failing) {
      const { services, steps } = await shrink(sequence, async (candidate) => upToFault(candidate));
      assert.ok(steps.length === 3 && services.length <= 2, steps.map(stepText).join('\n'));
    }
  });
});
