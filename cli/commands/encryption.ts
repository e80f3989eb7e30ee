/** The flag --encrypt of `shoal setup`, `shoal swarm init` and `shoal swarm update`. */

import type { ListedNode } from '../../proto/api/docker.ts';
import { isBehindNat } from '../../proto/networks/nat.ts';
import { nodeName } from '../../proto/objects/node.ts';
import type { Cluster } from '../../proto/objects/objects.ts';
import { encryptsTraffic } from '../../proto/options/cluster-settings.ts';
import { wireguardPorts } from '../../proto/options/ports.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import type { Context } from '../client/command-context.ts';
import { testEncryption } from '../diagnosis/encryption-test.ts';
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
  if (isOn) await testEncryption(client);
  const ports = isOn ? wireguardPorts.join(' and ') : cluster.DataPathPort;
  print('No container restarts. Connections between nodes stay open, and may pause for a few seconds.');
  print(`Firewalls between the nodes must allow ${ports}/udp; \`${shoal} doctor\` checks that afterwards.`);
  const hidden = isOn ? [] : nodes.filter(isBehindNat).map(nodeName).sort();
  if (hidden.length > 0)
    printNote(`Warning: networks no longer reach ${shortList(hidden)} unless NAT forwards ${ports}/udp.`);
}
