/**
 * Runs one scenario on a stock Docker Swarm and on Shoal, and compares what programs see. Docker Swarm's result is the
 * expected one, except for the differences in manager/api/docker/README.md. Connections to virtual addresses and
 * ingress ports are left out, because Docker Swarm needs IPVS for them, which not every kernel has.
 * SHOAL_OBSERVATIONS=1 prints all results.
 */
import assert from 'node:assert/strict';
import { Lab, labMissing } from '../lab.ts';
import type { ComparedCluster, Observations } from './compared-cluster.ts';
import { observeFiles, observeInterfaces, observeProcess } from './containers.ts';
import { observeHosts } from './hosts.ts';
import { knownDifferences, mismatches } from './known-differences.ts';
import { observeEnds, observeStart, observeStop } from './lifecycle.ts';
import { observeLogs } from './logs.ts';
import { observeNames, observeResponses, waitForStackNames } from './names.ts';
import { observeLibraries, observeResolver } from './resolvers.ts';
import { deployStack, joinNodes, prepareHosts } from './scenario.ts';

const areas: Record<string, (cluster: ComparedCluster) => Promise<Observations>> = {
  names: observeNames,
  responses: observeResponses,
  resolver: observeResolver,
  libraries: observeLibraries,
  starting: observeStart,
  stopping: observeStop,
  ends: observeEnds,
  interfaces: observeInterfaces,
  files: observeFiles,
  process: observeProcess,
  logs: observeLogs,
  hosts: observeHosts,
};

describe('lab: comparison with Docker Swarm', () => {
  let lab: Lab;
  let clusters: [swarm: ComparedCluster, shoal: ComparedCluster];

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(4, 'shoal-comparison');
    clusters = await prepareHosts(lab);
    await Promise.all(
      clusters.map(async (cluster) => {
        await joinNodes(cluster);
        await deployStack(cluster);
        await waitForStackNames(cluster);
      }),
    );
  });

  after(() => lab?.down());

  for (const [area, observe] of Object.entries(areas)) {
    it(`${area}: programs get the same results on both systems, except for the documented differences`, async () => {
      const [swarm, shoal] = await Promise.all([observe(clusters[0]), observe(clusters[1])]);
      if (process.env.SHOAL_OBSERVATIONS) {
        for (const [name, result] of Object.entries(swarm)) {
          console.log(
            `${area}: ${name}: ${JSON.stringify(result === shoal[name] ? result : { swarm: result, shoal: shoal[name] })}`,
          );
        }
      }
      assert.notDeepEqual(swarm, {});
      const found = mismatches(area, swarm, shoal);
      assert.ok(found.length === 0, found.join('\n'));
    });
  }

  it('the documentation lists differences only for areas that this test compares', () => {
    assert.deepEqual(
      knownDifferences().filter(({ area }) => !(area in areas)),
      [],
    );
  });
});
