/** Creates the identity and initial state of a cluster's first manager, for a new cluster or from a backup. */
import { readHost } from '../../agent/network/host/host-listing.ts';
import { Kernel } from '../../agent/network/kernel/kernel.ts';
import type { RestoreRequest, SwarmInitRequest } from '../../manager/api/api-host.ts';
import { planRestore } from '../../manager/backup/restore.ts';
import { bootstrapCluster } from '../../manager/ca/bootstrap.ts';
import type { ManagerStart } from '../../manager/server.ts';
import { openBackup } from '../../proto/backup/backup-file.ts';
import { encryptsTraffic } from '../../proto/options/cluster-settings.ts';
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Runtime } from '../../proto/runtime/runtime.ts';
import type { HostNetwork } from './network-capabilities.ts';

export interface ClusterStart {
  readonly identity: NodeIdentity;
  readonly start: Extract<ManagerStart, { readonly kind: 'bootstrap' | 'restore' }>;
}

/** Refuses a cluster that would encrypt all traffic if this host can't. A host with neither overlay networks nor the proxy sends nothing to encrypt. */
export function requireEncryptingHost({ Spec }: SwarmInitRequest, host: HostNetwork = {}): void {
  const lack = host.proxy ? host.dataPlaneMissing : host.dataPlane?.encryptionMissing;
  if (lack === undefined || !encryptsTraffic({ Spec: { Labels: Spec?.Labels ?? {} } })) return;
  throw new ShoalError(
    'failed-precondition',
    `this node can't encrypt its traffic: ${lack}. Correct that and restart shoald, or leave out --encrypt`,
  );
}

/** Prepares a new cluster with the settings of `request`. */
export async function startNewCluster(
  request: SwarmInitRequest,
  advertiseAddress: string,
  { clock, random }: Omit<Runtime, 'log'>,
): Promise<ClusterStart> {
  // Ignore errors: a host that lacks the `ip` program can't have an ingress bridge anyway.
  const host = await readHost(new Kernel()).catch(() => undefined);
  const { identity, changes, cluster } = await bootstrapCluster({
    hostNetworks: host?.networks,
    random,
    clock,
    spec: {
      ...request.Spec,
      ...(request.AutoLockManagers ? { EncryptionConfig: { AutoLockManagers: true } } : {}),
    },
    availability: request.Availability,
    defaultAddrPool: request.DefaultAddrPool,
    subnetSize: request.SubnetSize,
    dataPathPort: request.DataPathPort,
    unlockKey: request.UnlockKey,
    clusterId: request.KeptIDs?.Cluster,
    nodeId: request.KeptIDs?.Node,
    reservedNodeIds: request.KeptIDs?.OtherNodes,
    ingressId: request.KeptIDs?.Ingress,
    advertiseAddress,
  });
  return { identity, start: { kind: 'bootstrap', changes, unlockKey: cluster.Private.UnlockKey } };
}

/** Prepares the cluster from a backup. Throws the errors of openBackup and planRestore. */
export async function startRestoredCluster(
  request: RestoreRequest,
  { clock, random }: Omit<Runtime, 'log'>,
): Promise<ClusterStart> {
  const plan = await planRestore(await openBackup(request.file, request.key), {
    now: clock.now(),
    random,
    availability: request.Availability,
    awaitNodesMs: request.awaitNodesMs,
  });
  return { identity: plan.identity, start: { kind: 'restore', plan, unlockKey: plan.unlockKey } };
}
