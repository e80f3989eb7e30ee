/** The test that comes before a running cluster is encrypted. */

import type { ListedNode } from '../../proto/api/docker.ts';
import { requireEncryptingNodes } from '../../proto/networks/cluster-encryption.ts';
import { hasDataPlane } from '../../proto/networks/data-plane.ts';
import type { HostChecks } from '../../proto/objects/host-checks.ts';
import { isAgentUpgraded } from '../../proto/rpc/upgraded.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { ApiClient } from '../client/api-client.ts';
import { findingOf, findingText } from './finding.ts';

/** Throws if a node can't encrypt, or if closed ports would cut off the traffic between nodes. Returns the nodes whose ports could not be tested. */
export async function testEncryption(client: ApiClient): Promise<ListedNode[]> {
  const nodes = await client.get<ListedNode[]>('/nodes');
  requireEncryptingNodes(nodes);
  if (nodes.some((node) => node.ManagerStatus && !isAgentUpgraded(node)))
    throw new ShoalError(
      'not-supported',
      'this client can’t test the ports of WireGuard until all managers are upgraded: finish the upgrade, or use the client of the oldest manager',
    );
  const checks = await client.get<HostChecks>('/swarm/checks', { wireguard: 'true' });
  const lines = (checks.EncryptionObstacles ?? []).map((problem) =>
    findingText(findingOf(problem), checks.NowMs),
  );
  if (lines.length > 0)
    throw new ShoalError(
      'failed-precondition',
      `traffic can't be encrypted until these ports are open:\n${lines.join('\n')}`,
    );
  const tested = new Set(
    checks.Hosts.filter((host) => host.Clock && !host.Error).map(({ NodeID }) => NodeID),
  );
  return nodes.filter((node) => hasDataPlane(node) && !tested.has(node.ID));
}
