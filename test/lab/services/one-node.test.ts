/** The suites that share a cluster of one node. */
import { badRequestTests } from '../docker/bad-requests.ts';
import { shareCluster } from '../shared-cluster.ts';
import { logTests } from './logs.ts';
import { passwordManagerTests } from './password-manager.ts';
import { rotationTests } from './service-rotation.ts';

describe('lab: one node', () => {
  shareCluster(
    { labName: 'shoal-one-node', hosts: 1, managers: 1 },
    {
      'invalid requests': badRequestTests,
      'rotation of configs and secrets': rotationTests,
      'secrets from a password manager': passwordManagerTests,
      'service logs': logTests,
    },
  );
});
