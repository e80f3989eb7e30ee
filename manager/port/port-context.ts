/** The interface that a running manager provides to the API and to the services on the cluster's port. */

import type { ClusterId } from '../../proto/objects/ids.ts';
import type { NodeIdentity, RpcChannel } from '../../proto/rpc/grpc.ts';
import { withManagerChannel } from '../../proto/rpc/manager-channel.ts';
import type { Runtime } from '../../proto/runtime/runtime.ts';
import type { ExecSessions } from '../exec/exec-sessions.ts';
import type { BlobCopies } from '../images/copies.ts';
import type { LocalBlobs } from '../images/images.ts';
import type { Manager } from '../manager.ts';
import type { TransferRelay } from '../volumes/operations/transfer-relay.ts';

export const callTimeoutMs = 10_000;

export interface PortContext extends Runtime {
  readonly manager: Manager;
  readonly clusterId: ClusterId;
  readonly commands: ExecSessions;
  readonly transfers: TransferRelay;
  readonly blobs: LocalBlobs;
  readonly copies: BlobCopies;
  /** The present certificate and trusted roots. */
  readonly identity: () => NodeIdentity;
}

export type ManagerCall<T> = (channel: RpcChannel, deadline: number) => Promise<T>;

/** Calls the manager at `address`, with a time limit. */
export function callManager<T>(
  { identity, clock }: Pick<PortContext, 'identity' | 'clock'>,
  address: string,
  call: ManagerCall<T>,
): Promise<T> {
  return withManagerChannel(address, identity(), (channel) => call(channel, clock.now() + callTimeoutMs));
}
