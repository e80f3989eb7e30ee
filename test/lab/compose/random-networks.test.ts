/** A few pairs of the comparison of networks with Compose. `npm run compare-networks` compares more pairs. */
import assert from 'node:assert/strict';
import type { Lab } from '../lab.ts';
import { safety } from '../safety.ts';
import { comparisonMissing } from './random/comparison.ts';
import { compare, faultText, startNetworkLab } from './random-networks/comparison.ts';

/** The seeds are fixed, so that a failure belongs to the change that is tested. */
const seeds = {
  'a route beside ports in host mode': 648273142,
  'a route on an internal network, and a UDP port in both modes': 679843818,
  'ports on 0.0.0.0, which stay closed for IPv6': 448706170,
};

describe('lab: random pairs of projects are as private as under Compose', function () {
  this.timeout(600_000);
  let lab: Lab;

  before(async function () {
    if (comparisonMissing()) return this.skip();
    lab = await startNetworkLab('shoal-random-networks');
  });

  after(() => lab?.down());

  for (const [title, seed] of Object.entries(seeds)) {
    it(`with ${title}`, async () => {
      const compared = await compare(lab, seed);
      const { faults, answered, probes } = compared;
      safety.ok(!faults.some(({ kind }) => kind === 'leak'), faultText(compared));
      assert.ok(faults.length === 0, faultText(compared));
      assert.ok(answered > 0 && answered < probes, `${answered} of ${probes} probes were answered`);
    });
  }
});
