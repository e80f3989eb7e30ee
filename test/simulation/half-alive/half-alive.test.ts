/** Plays each cluster with and without the reactions to failed self-tests. SHOAL_SEED and SHOAL_SEEDS choose other clusters. */
import assert from 'node:assert/strict';
import { playHalfAlive } from './half-alive.ts';

const firstSeed = Number(process.env.SHOAL_SEED ?? 1);
const seeds = Number(process.env.SHOAL_SEEDS ?? 20);

/** Returns how many services only the reactions have kept reachable. */
async function compare(seed: number): Promise<number> {
  const [without, withReactions] = [await playHalfAlive(seed, false), await playHalfAlive(seed, true)];
  assert.equal(without.violation ?? withReactions.violation, undefined, `seed ${seed}`);
  const lost = without.reachable.filter((name) => !withReactions.reachable.includes(name));
  assert.deepEqual(lost, [], `seed ${seed}`);
  return withReactions.reachable.length - without.reachable.length;
}

describe('simulation: half-alive nodes', function () {
  this.timeout(Math.max(this.timeout(), seeds * 30_000));

  it(`leave no service unreachable that is reachable without the reactions, in ${seeds} clusters`, async () => {
    let saved = 0;
    for (let seed = firstSeed; seed < firstSeed + seeds; seed += 1) saved += await compare(seed);
    assert.ok(saved > 0, 'the reactions have saved no service');
  });
});
