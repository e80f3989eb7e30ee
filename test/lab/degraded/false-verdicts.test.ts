/** Keeps a working cluster under stress for SHOAL_MINUTES. None of that is a reason to move a task or the entry address, or for the leader's checks to find a problem. */

import assert from 'node:assert/strict';
import { realClock } from '../../../cli/runtime.ts';
import { faultKinds } from '../../../manager/problems/checks/faults.ts';
import type { Problem } from '../../../proto/api/problems.ts';
import { delay } from '../../../proto/runtime/runtime.ts';
import { clientOf, nodesSeenBy, runningTasks } from '../cluster.ts';
import { type Lab, labMissing } from '../lab.ts';
import { create, idle, waitForRunning } from '../requests.ts';
import { DegradedCluster, startHosts } from './degraded-cluster.ts';

const minutes = Number(process.env.SHOAL_MINUTES ?? 30);
const lookEveryMs = 2_000;
const loss =
  'table bridge loss { chain packets { type filter hook prerouting priority 0; numgen random mod 100 < 2 drop; }; }';

const isFromChecks = ({ ID }: Problem) => ID.split('/').some((part) => part in faultKinds);

describe('lab: no false verdict', function () {
  let lab: Lab;
  let cluster: DegradedCluster;
  this.timeout((minutes + 10) * 60_000);

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await startHosts('shoal-false-verdicts');
    cluster = await DegradedCluster.form(lab);
  });

  after(() => {
    cluster?.client.stop();
    return lab?.down();
  });

  it('moves nothing with saturated processors, 2 % packet loss and deploys that start nowhere', async () => {
    const first = lab.host(1);
    await create(
      first,
      'other',
      '--replicas',
      '3',
      '--network',
      'app',
      '--update-failure-action',
      'continue',
      ...idle,
    );
    await waitForRunning(first, 'other', 3);
    const placement = async () => {
      const tasks = await Promise.all(['api', 'web', 'single'].map((name) => runningTasks(first, name)));
      return {
        tasks: tasks
          .flat()
          .map(({ ID }) => ID)
          .sort(),
        holders: cluster.holders().map(({ name }) => name),
      };
    };
    const before = await placement();
    await lab.script('exec', 'sw', 'nft', loss);
    for (const host of lab.hosts)
      await host.exec('sh', '-c', 'for _ in $(seq "$(nproc)"); do yes >/dev/null 2>&1 & done');
    // These tasks fail for as long as the test runs.
    await first.shoal('service', 'update', '--detach', '--entrypoint', '/missing', 'other');
    await create(first, 'unknown', '--no-resolve-image', '--network', 'app', 'registry:5000/missing:1');
    for (
      const endMs = Date.now() + minutes * 60_000;
      Date.now() < endMs;
      await delay(realClock, lookEveryMs)
    ) {
      assert.deepEqual(await placement(), before);
      for (const { Description, FailedTests = [], Repairs = [] } of await nodesSeenBy(first))
        assert.deepEqual([...FailedTests, ...Repairs], [], Description.Hostname);
      const problems = await clientOf(first).get<Problem[]>('/swarm/problems');
      assert.deepEqual(problems.filter(isFromChecks), []);
    }
  });
});
