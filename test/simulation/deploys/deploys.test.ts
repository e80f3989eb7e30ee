/** Plays random deploys, rollbacks, rotations, flags and a user's removal under faults. SHOAL_SEED and SHOAL_SEEDS choose other runs. */
import assert from 'node:assert/strict';
import { playDeploys } from './deploys.ts';

const firstSeed = Number(process.env.SHOAL_SEED ?? 1);
const seeds = Number(process.env.SHOAL_SEEDS ?? 12);

describe('simulation: deploys and rollbacks', function () {
  this.timeout(Math.max(this.timeout(), seeds * 120_000));

  it(`always end, and no rollback undoes a later change, in ${seeds} clusters`, async () => {
    let automatic = 0;
    for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1) {
      const { faults, automaticRollbacks } = await playDeploys(seed);
      assert.deepEqual(faults, [], `seed ${seed}`);
      automatic += automaticRollbacks;
    }
    assert.ok(automatic > 0, 'no deploy was rolled back');
  });

  it('end when a service fails first, and a job then keeps failing', async () => {
    assert.deepEqual((await playDeploys(32_999)).faults, []);
  });
});
