/** A short run of `npm run faults`, with every kind of fault. */
import assert from 'node:assert/strict';
import { runFaults } from '../fault-run/fault-run.ts';
import { labMissing } from '../lab.ts';
import { safety } from '../safety.ts';

describe('lab: faults under load', () => {
  it('every client history is linearizable, no acknowledged change is lost, and the cluster reaches its desired state', async function () {
    if (labMissing()) return this.skip();
    const told: string[] = [];
    const report = await runFaults({
      labName: 'shoal-faults',
      faultsMs: 45_000,
      clients: 6,
      gapMs: 1_500,
      lastsMs: 3_000,
      log: (words) => told.push(words),
    });
    const steps = `${told.join('\n')}\n${JSON.stringify(report, null, 2)}`;
    safety.deepEqual(report.violations, [], steps);
    assert.deepEqual(report.troubles, [], steps);
    assert.ok(Object.keys(report.faults).length >= 5, steps);
    assert.ok(report.operations > 100 && report.acknowledged > 5, steps);
  });
});
