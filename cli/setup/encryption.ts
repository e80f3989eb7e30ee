/** Turns encryption on during an upgrade or a takeover. */
import { nodeName } from '../../proto/objects/node.ts';
import type { Cluster } from '../../proto/objects/objects.ts';
import { encryptLabel } from '../../proto/options/cluster-settings.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { type Clock, poll } from '../../proto/runtime/runtime.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import type { ApiClient } from '../client/api-client.ts';
import { testEncryption } from '../diagnosis/encryption-test.ts';
import { print } from '../output/output.ts';
import { staysUnencrypted } from './encryption-plan.ts';
import { update } from './fleet.ts';

/** After a restart or a join, the nodes need a moment to connect to the leader. */
const answering = { everyMs: 1_000, timeoutMs: 20_000 };

/** A failed test is only a note, because the cluster works as before. Nobody has asked for the change, so every node must have been tested. */
export async function encryptIfPossible(manager: ApiClient, clock: Clock): Promise<void> {
  const obstacle = await poll(
    { clock, ...answering },
    () => testEncryption(manager),
    (untested) => untested.length === 0,
  ).then(
    (untested) => untested.length > 0 && `${shortList(untested.map(nodeName))} did not answer the test.`,
    (error) => `the test has failed: ${messageOf(error)}`,
  );
  if (obstacle) return print(`Note: ${staysUnencrypted(obstacle)}`);
  await update<Cluster>(manager, '/swarm', (spec) => ({
    ...spec,
    Labels: { ...spec.Labels, [encryptLabel]: 'true' },
  }));
  print('The traffic between the nodes is now encrypted.');
}
