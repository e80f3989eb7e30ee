/**
 * Puts one of three hosts into SHOAL_FAULTS random states from SHOAL_SEED, one after the other. SHOAL_FAULT_NAMES chooses among the states of states.ts.
 * No state is repeated until all have had their turn.
 */
import assert from 'node:assert/strict';
import { randomSeed, seededRandom } from '../../simulation/effects/random.ts';
import { type Lab, labMissing } from '../lab.ts';
import { DegradedCluster, roles, startHosts } from './degraded-cluster.ts';
import { longestRecoverySeconds, playRound, type Round } from './round.ts';
import { hostStates, type StateName } from './states.ts';

const seed = Number(process.env.SHOAL_SEED ?? randomSeed());
const names = (process.env.SHOAL_FAULT_NAMES?.split(',') ?? Object.keys(hostStates)) as StateName[];

function drawRounds(count: number): Round[] {
  const random = seededRandom(seed);
  const remaining: StateName[] = [];
  return Array.from({ length: count }, () => {
    if (remaining.length === 0) remaining.push(...names);
    const [state] = remaining.splice(random.integer(remaining.length), 1);
    return { state: state!, role: roles[random.integer(roles.length)]! };
  });
}

describe(`lab: half-alive hosts, with SHOAL_SEED=${seed}`, function () {
  let lab: Lab;
  let cluster: DegradedCluster;
  this.timeout(900_000);

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await startHosts('shoal-degraded');
    cluster = await DegradedCluster.form(lab);
  });

  after(() => {
    cluster?.client.stop();
    return lab?.down();
  });

  for (const [at, round] of drawRounds(Number(process.env.SHOAL_FAULTS ?? names.length)).entries()) {
    it(`round ${at + 1}: ${round.state} on the ${round.role}`, async () => {
      const { seconds, failedRequests, deploySeconds, listed } = await playRound(cluster, round).catch(
        (error: Error) => {
          console.log(`      ${error.message}`);
          throw error;
        },
      );
      const report = `${failedRequests} requests failed in ${seconds.toFixed(1)} s; the deploy took ${deploySeconds.toFixed(0)} s`;
      for (const line of [...listed, report]) console.log(`      ${line}`);
      assert.ok(seconds <= longestRecoverySeconds, report);
    });
  }
});
