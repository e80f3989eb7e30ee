/** Starts and stops this node's manager, and all other components that run only on managers. */
import type { HeldIdentity } from '../../../agent/identity/identity-options.ts';
import type { AgentIdentity } from '../../../agent/identity/node-identity.ts';
import { registryLookUp } from '../../../manager/images/registry-look-up.ts';
import type { Metrics } from '../../../manager/metrics.ts';
import { ManagerServer, type ManagerStart } from '../../../manager/server.ts';
import { EngineClient } from '../../../proto/engine/engine-client.ts';
import { lookUpTimeoutMs } from '../../../proto/images/resolution.ts';
import type { ClusterId, NodeId } from '../../../proto/objects/ids.ts';
import { gossipPort } from '../../../proto/options/ports.ts';
import { isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import type { NodeAddresses } from '../addresses/node-addresses.ts';
import type { DaemonOptions } from '../daemon-options.ts';
import { forgetLogEnd, recordLogEnd, requireWholeLog } from '../directory/log-end.ts';
import { holdsLog, statePaths } from '../directory/stored-state.ts';
import { hostOf } from '../host-addresses.ts';

/** The state that the node's agent and manager share. It lasts as long as the daemon. */
export interface LocalNode extends DaemonOptions {
  readonly identity: AgentIdentity;
  readonly addresses: NodeAddresses;
  readonly metrics: Metrics;
  /** Throws when the node has no certificate. */
  readonly held: () => HeldIdentity;
}

export function startManager(node: LocalNode, start: ManagerStart): Promise<ManagerServer> {
  const { clock, random, log, metrics } = node;
  const { identity, certificate } = node.held();
  const { listenAddress, advertiseAddress } = node.addresses.current;
  const engine = new EngineClient({ clock, connectEngine: () => node.engine.connect() });
  return ManagerServer.start({
    start,
    identity,
    nodeId: certificate.nodeId as NodeId,
    clusterId: certificate.clusterId as ClusterId,
    listenAddress,
    advertiseAddress,
    gossipAddress: node.gossipAddress ?? `${hostOf(advertiseAddress)}:${gossipPort}`,
    folder: statePaths(node.dataDir).raft,
    blobFolder: statePaths(node.dataDir).blobs,
    clock,
    random,
    log,
    metrics,
    lookUpImage: registryLookUp(engine, lookUpTimeoutMs),
    onFailure: node.onFatal,
    sealIdentity: (unlockKey, alongside) => node.identity.sealUnder(unlockKey, alongside),
  });
}

export function joinManagers(node: LocalNode, remotes: readonly string[]): Promise<ManagerServer> {
  return startManager(node, { kind: 'join', remotes, unlockKey: node.identity.sealedUnder });
}

/** Starts the manager from its disk. Returns undefined when there is no log, because the node was promoted but had not joined yet. */
export async function resumeManager(node: LocalNode, unlockKey?: string): Promise<ManagerServer | undefined> {
  if (!holdsLog(node.dataDir)) return undefined;
  const { raft } = statePaths(node.dataDir);
  await requireWholeLog(raft, node.log);
  let server: ManagerServer;
  try {
    server = await startManager(node, { kind: 'resume', unlockKey });
  } catch (error) {
    if (isShoalError(error, 'failed-precondition') && error.details.reason === 'no-log') return undefined;
    throw error;
  }
  const report = (error: unknown) => node.log.error({}, messageOf(error));
  await forgetLogEnd(raft).catch(report);
  // After a power cut, the log may be encrypted while the certificate is not, or the reverse. Bring both to the same state.
  await node.identity.sealUnder(unlockKey).catch(report);
  return server;
}

export async function stopManager(node: LocalNode, server: ManagerServer, orderly: boolean): Promise<void> {
  await server.stop({ orderly });
  await recordLogEnd(statePaths(node.dataDir).raft).catch((error) =>
    node.log.warn({ reason: messageOf(error) }, 'the length of the Raft log could not be recorded'),
  );
}
