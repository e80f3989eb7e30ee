/** The flag --encrypt of `shoal swarm init` and `shoal swarm update`. */

import type { ListedNode } from '../../proto/api/docker.ts';
import { requireEncryptingNodes } from '../../proto/networks/cluster-encryption.ts';
import { isBehindNat } from '../../proto/networks/nat.ts';
import type { HostChecks } from '../../proto/objects/host-checks.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { Cluster } from '../../proto/objects/objects.ts';
import { encryptsTraffic } from '../../proto/options/cluster-settings.ts';
import { wireguardPorts } from '../../proto/options/ports.ts';
import { isAgentUpgraded } from '../../proto/rpc/upgraded.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import type { Context } from '../client/command-context.ts';
import { findingOf, findingText } from '../diagnosis/finding.ts';
import { parseBoolean } from '../flags/value-parsers.ts';
import { print, printNote } from '../output/output.ts';

export function encrypts({ encrypt }: { encrypt?: string | true }): boolean | undefined {
  return encrypt === undefined ? undefined : parseBoolean(String(encrypt), '--encrypt');
}

/** Says what a change of `--encrypt` does, or throws if a node can't encrypt. */
export async function announceEncryption(context: Context, isOn: boolean): Promise<void> {
  const client = context.client();
  const cluster = await client.get<Cluster>('/swarm');
  if (encryptsTraffic(cluster) === isOn) return print(`Encryption is ${isOn ? 'on' : 'off'} already.`);
  const nodes = await client.get<ListedNode[]>('/nodes');
  if (isOn) {
    requireEncryptingNodes(nodes);
    await requireOpenPorts(context, nodes);
  }
  const ports = isOn ? wireguardPorts.join(' and ') : cluster.DataPathPort;
  print('No container restarts. Connections between nodes stay open, and may pause for a few seconds.');
  print(`Firewalls between the nodes must allow ${ports}/udp; \`${shoal} doctor\` checks that afterwards.`);
  const hidden = isOn ? [] : nodes.filter(isBehindNat).map(nodeName).sort();
  if (hidden.length > 0)
    printNote(`Warning: networks no longer reach ${shortList(hidden)} unless NAT forwards ${ports}/udp.`);
}

/** With closed ports, encryption would cut off all traffic between nodes. */
async function requireOpenPorts({ client }: Context, nodes: readonly ListedNode[]): Promise<void> {
  if (nodes.some((node) => node.ManagerStatus && !isAgentUpgraded(node)))
    throw new ShoalError(
      'not-supported',
      'this client can’t test the ports of WireGuard until all managers are upgraded: finish the upgrade, or use the client of the oldest manager',
    );
  const checks = await client().get<HostChecks>('/swarm/checks', { wireguard: 'true' });
  const lines = (checks.EncryptionObstacles ?? []).map((problem) =>
    findingText(findingOf(problem), checks.NowMs),
  );
  if (lines.length === 0) return;
  throw new ShoalError(
    'failed-precondition',
    `traffic can't be encrypted until these ports are open:\n${lines.join('\n')}`,
  );
}
