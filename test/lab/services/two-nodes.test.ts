/** The suites that share a cluster of a manager and a worker. */

import { ansibleTests } from '../clients/ansible.ts';
import { inPlaceTests } from '../compose/in-place.ts';
import { sidecarTests } from '../compose/sidecars.ts';
import { nameTests } from '../networks/names.ts';
import { shareCluster } from '../shared-cluster.ts';
import { serviceExtraTests } from './service-extras.ts';
import { stickySlotTests } from './service-sticky.ts';

describe('lab: a manager and a worker', () => {
  shareCluster(
    { labName: 'shoal-two-nodes', hosts: 2, managers: 1 },
    {
      'slots with volumes on their node': stickySlotTests,
      'reasons, plans, order and history of services': serviceExtraTests,
      'Ansible’s modules': ansibleTests,
      'containers of a project that restart in place': inPlaceTests,
      'an application behind a WireGuard sidecar': sidecarTests,
      'name resolution while an agent is dead': nameTests,
    },
  );
});
