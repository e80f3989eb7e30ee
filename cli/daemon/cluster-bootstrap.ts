/** The identity and initial state of a cluster's first manager: of a new cluster, or of the one in a backup. */
import { readHost } from '../../agent/network/host/host-listing.ts';
import { Kernel } from '../../agent/network/kernel/kernel.ts';
import type { RestoreRequest, SwarmInitRequest } from '../../manager/api/api-host.ts';
import { planRestore } from '../../manager/backup/restore.ts';
import { bootstrapCluster } from '../../manager/ca/bootstrap.ts';
import type { ManagerStart } from '../../manager/server.ts';
import { openBackup } from '../../proto/backup/backup-file.ts';
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';
import type { Clock, Random } from '../../proto/runtime/runtime.ts';

export interface ClusterStart {
  readonly identity: NodeIdentity;
  readonly start: Extract<ManagerStart, { readonly kind: 'bootstrap' | 'restore' }>;
}

interface Context {
  readonly clock: Clock;
  readonly random: Random;
}

/** For a new cluster with the settings of `request`. */
export async function startNewCluster(
  request: SwarmInitRequest,
  advertiseAddress: string,
  { clock, random }: Context,
): Promise<ClusterStart> {
  // A host without the program `ip` gets no ingress bridge either.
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
    advertiseAddress,
  });
  return { identity, start: { kind: 'bootstrap', changes, unlockKey: cluster.Private.UnlockKey } };
}

/** For the cluster in a backup; throws the errors of openBackup and planRestore. */
export async function startRestoredCluster(
  request: RestoreRequest,
  { clock, random }: Context,
): Promise<ClusterStart> {
  const plan = await planRestore(await openBackup(request.file, request.key), {
    now: clock.now(),
    random,
    availability: request.Availability,
    awaitNodesMs: request.awaitNodesMs,
  });
  return { identity: plan.identity, start: { kind: 'restore', plan, unlockKey: plan.unlockKey } };
}
