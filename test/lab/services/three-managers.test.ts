/** The suites that share a cluster of three managers. */
import { limitTests } from '../nodes/limits.ts';
import { twoMachineTests } from '../nodes/two-machines.ts';
import { shareCluster } from '../shared-cluster.ts';
import { autoscaleTests } from './autoscale.ts';
import { followedLogTests } from './logs-follow.ts';
import { cronTests } from './service-cron.ts';

describe('lab: three managers', () => {
  shareCluster(
    { labName: 'shoal-three-managers', hosts: 3, managers: 3 },
    {
      'a number that is too large': limitTests,
      autoscaling: autoscaleTests,
      'scheduled jobs': cronTests,
      'following logs': followedLogTests,
      'two machines and a small third': twoMachineTests,
    },
  );
});
