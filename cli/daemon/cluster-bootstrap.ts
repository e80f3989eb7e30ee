/** Creates the identity and initial state of a cluster's first manager, for a new cluster or from a backup. */
import { readHost } from '../../agent/network/host/host-listing.ts';
import { Kernel } from '../../agent/network/kernel/kernel.ts';
import type { RestoreRequest, SwarmInitRequest } from '../../manager/api/api-host.ts';
import { planRestore } from '../../manager/backup/restore.ts';
import { bootstrapCluster } from '../../manager/ca/bootstrap.ts';
import type { ManagerStart } from '../../manager/server.ts';
import { openBackup } from '../../proto/backup/backup-file.ts';
import { encryptLabel } from '../../proto/options/cluster-settings.ts';
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';
import type { Runtime } from '../../proto/runtime/runtime.ts';

export interface ClusterStart {
  readonly identity: NodeIdentity;
  readonly start: Extract<ManagerStart, { readonly kind: 'bootstrap' | 'restore' }>;
}

/** Prepares a new cluster with the settings of `request`. It is encrypted unless the request declines, whichever client has sent that. */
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
      Labels: { [encryptLabel]: 'true', ...request.Spec?.Labels },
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
