/** Finds managers by machine, address or Raft id, for the connections of a simulated cluster. */
import type { Manager } from '../../../manager/manager.ts';
import type { MemberId, Message } from '../../../manager/raft/core/types.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { NodeIdentity } from '../../../proto/rpc/grpc.ts';
import type { Endpoint, Network } from '../effects/network.ts';

export interface RunningManager extends Endpoint {
  readonly manager: Manager;
}

export interface ManagerDirectory {
  readonly network: Network;
  /** Whether Raft's messages are encoded and decoded in transit. */
  readonly isExact: boolean;
  /** Whether agents report their tasks' resource usage. */
  readonly isMeasured: boolean;
  /** Whether agents report their volumes. */
  readonly hasVolumes: boolean;
  /** Whether a probe from a machine reaches the kernel of the host with this IP address; undefined in runs without probes. */
  readonly hostAnswers?: ((from: string, host: string) => boolean) | undefined;
  /** How long a manager takes to accept a stream of an agent. */
  readonly acceptMs: number;
  /** The name of the machine with this address (host:port). */
  machineAt(address: string): string;
  /** The manager that currently runs on a machine. */
  managerOn(machine: string): RunningManager | undefined;
  /** The certificate that a machine presents to incoming connections. */
  certificateOf(machine: string): NodeIdentity | undefined;
  /** Called when a manager accepts a session from a node that is not in the manager's store. */
  onUnknownNode(machine: string, nodeId: NodeId): void;
  /** The machine on which a member runs. */
  machineOf(raftId: MemberId): string | undefined;
  /** Called for each batch of Raft messages that arrives. */
  onDelivered?(from: string, to: string, messages: readonly Message[]): void;
}
