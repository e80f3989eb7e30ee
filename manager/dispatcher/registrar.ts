/** Admits agents that open a session. In: their requests. Out: their nodes' descriptions in the store, or refusals. */
import type { SessionRequest__Output as WireSessionRequest } from '../../proto/generated/docker/swarmkit/v1/SessionRequest.ts';
import { hasDataPlane } from '../../proto/networks/data-plane.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import { engineUnavailableLabel } from '../../proto/objects/node-labels.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import { duplicateNode } from '../../proto/rpc/duplicate-node.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock, Log } from '../../proto/runtime/runtime.ts';
import { peerAddress } from '../../proto/syntax/host-port.ts';
import type { Agent, Connection } from './connection.ts';
import { dockerDescription } from './messages/node-messages.ts';
import type { StatusBatch } from './status-batch.ts';

/** The minimum interval between stored refusals, because stock engines keep retrying after a refusal. */
const recordEveryMs = 60_000;

export class Registrar {
  readonly #batch: StatusBatch;
  readonly #clock: Clock;
  readonly #log: Log;
  /** The number of descriptions that are being stored, by node. */
  readonly #describing = new Map<NodeId, number>();

  constructor(batch: StatusBatch, clock: Clock, log: Log) {
    this.#batch = batch;
    this.#clock = clock;
    this.#log = log;
  }

  /** Throws if the node's current session (`open`) belongs to another host and `agent` may not replace that session. */
  refuseSecondHost(node: ClusterNode, agent: Agent, open: Connection | undefined): void {
    if (open === undefined || open.hasLeft) return;
    const verdict = open.claims.claim(agent.address);
    if (verdict === 'replace') return;
    const holder = peerAddress(open.claims.address);
    if (verdict === 'wait') {
      throw new ShoalError('unavailable', `node ${node.ID} still has a session from ${holder}: try again`);
    }
    this.#recordDuplicate(node, peerAddress(agent.address));
    throw duplicateNode(node.ID, holder, agent.role);
  }

  /** Stores the node's description and marks the node as ready. */
  async storeReady(node: ClusterNode, agent: Agent, request: WireSessionRequest): Promise<void> {
    const { fields, isStored } = readyFields(node, agent.address, request);
    // A write of an earlier session's description may still be in progress. The new description must be written after it.
    const storing = this.#describing.get(node.ID) ?? 0;
    if (isStored && storing === 0) return;
    this.#describing.set(node.ID, storing + 1);
    try {
      await this.#batch.add({ op: 'merge', kind: 'node', id: node.ID, fields });
    } finally {
      const remaining = (this.#describing.get(node.ID) ?? 1) - 1;
      if (remaining > 0) this.#describing.set(node.ID, remaining);
      else this.#describing.delete(node.ID);
    }
  }

  #recordDuplicate(node: ClusterNode, Addr: string): void {
    const now = this.#clock.now();
    if (node.Duplicate && Math.abs(now - Date.parse(node.Duplicate.RefusedAt)) < recordEveryMs) return;
    this.#log.warn(
      { node: node.ID, address: node.Status.Addr, refused: Addr },
      'two hosts have the same node id; the second one is refused',
    );
    const fields = { Duplicate: { Addr, RefusedAt: new Date(now).toISOString() } };
    this.#batch.add({ op: 'merge', kind: 'node', id: node.ID, fields }).catch((error: unknown) => {
      this.#log.warn(
        { node: node.ID, error: messageOf(error) },
        "can't record that a second host was refused",
      );
    });
  }
}

/** Returns the fields to store for a node whose agent connected from `address`, and whether they are already stored. */
function readyFields(
  node: ClusterNode,
  address: string,
  request: WireSessionRequest,
): { fields: Pick<ClusterNode, 'Description' | 'Status' | 'Problems'>; isStored: boolean } {
  const Description = dockerDescription(request.description);
  const unavailable = Description.Engine.Labels[engineUnavailableLabel];
  const Status: ClusterNode['Status'] = {
    State: 'ready',
    ...(unavailable !== undefined && { Message: `the container engine does not answer: ${unavailable}` }),
    Addr: addressOf(node, address),
  };
  // Clears the node's problems, because the data plane that reported them is gone.
  if ((node.Problems ?? []).length > 0 && !hasDataPlane({ ...node, Description })) {
    return { fields: { Description, Status, Problems: [] }, isStored: false };
  }
  const isStored = JSON.stringify([node.Description, node.Status]) === JSON.stringify([Description, Status]);
  return { fields: { Description, Status }, isStored };
}

/** Returns a node's address. For a manager it is the address of the cluster port, because its agent connects over loopback. */
function addressOf(node: ClusterNode, source: string): string {
  const address = peerAddress(source);
  const isLoopback = address === '::1' || address.startsWith('127.');
  const ownPort = node.ManagerStatus?.Addr;
  return isLoopback && ownPort ? ownPort.slice(0, ownPort.lastIndexOf(':')) : address;
}
