/**
 * Attaches standalone containers (`docker run --network`) to attachable networks. Attachments are stored with their node, and
 * their addresses are claimed like tasks' addresses. In: an agent's complete list of requests, whenever it changes. Out: changes
 * of the node, one at a time, and the addresses or an error for each request.
 */

import type { Attachment } from '../../../proto/generated/shoal/v1/Attachment.ts';
import type { AttachmentRequest } from '../../../proto/generated/shoal/v1/AttachmentRequest.ts';
import { isAlone, isEncryptedIn } from '../../../proto/networks/cluster-encryption.ts';
import { canEncrypt, dataPlaneOf } from '../../../proto/networks/data-plane.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, ContainerAttachment, Network } from '../../../proto/objects/objects.ts';
import { isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { networkOfTarget } from '../../model/networks/network-attachment.ts';
import type { View } from '../../model/view.ts';
import type { StatusChange } from '../status-batch.ts';

export interface ContainerAttachmentsOptions {
  readonly store: View;
  /** Resolves when the change is committed. */
  readonly commit: (change: StatusChange) => Promise<void>;
  /** Called when a request is refused. Refusals are not stored, so no commit would trigger an update to the node. */
  readonly onRefused: (nodeId: NodeId) => void;
}

export class AttachmentRecords {
  readonly #options: ContainerAttachmentsOptions;
  readonly #requested = new Map<NodeId, readonly AttachmentRequest[]>();
  readonly #processing = new Set<NodeId>();
  /** The errors of refused requests, by node and attachment id. */
  readonly #refused = new Map<NodeId, Map<string, ShoalError>>();

  constructor(options: ContainerAttachmentsOptions) {
    this.#options = options;
  }

  /** Replaces the node's requests. */
  request(nodeId: NodeId, requests: readonly AttachmentRequest[]): void {
    this.#requested.set(nodeId, requests);
    if (!this.#processing.has(nodeId)) void this.#process(nodeId);
  }

  stop(): void {
    this.#requested.clear();
    this.#refused.clear();
  }

  /** Returns the responses to the node's requests, except for requests that are still undecided. */
  responses(node: ClusterNode): Attachment[] {
    const asked = new Set(node.ContainerAttachments?.map(({ ID }) => ID));
    const stored = (node.ContainerAddresses ?? [])
      .filter(({ ID }) => asked.has(ID))
      .map(
        ({ ID, NetworkID, Addresses, Err }): Attachment => ({
          id: ID,
          network_id: NetworkID,
          addresses: Addresses,
          ...(Err === undefined ? {} : { problem: Err, problem_code: 'unavailable' }),
        }),
      );
    const refused = [...(this.#refused.get(node.ID) ?? [])].map(
      ([id, { message, code }]): Attachment => ({ id, problem: message, problem_code: code }),
    );
    return [...stored, ...refused];
  }

  async #process(nodeId: NodeId): Promise<void> {
    this.#processing.add(nodeId);
    for (;;) {
      const requests = this.#requested.get(nodeId);
      if (requests === undefined) break;
      await this.#storeRequests(nodeId, requests);
      if (this.#requested.get(nodeId) === requests) this.#requested.delete(nodeId);
    }
    this.#processing.delete(nodeId);
  }

  async #storeRequests(nodeId: NodeId, requests: readonly AttachmentRequest[]): Promise<void> {
    const { store, commit, onRefused } = this.#options;
    const node = store.get('node', nodeId);
    if (node === undefined) return;
    const before = node.ContainerAttachments ?? [];
    const refused = new Map<string, ShoalError>();
    const next = requests.flatMap((request): ContainerAttachment[] => {
      const id = request.id ?? '';
      const stored = before.find(({ ID }) => ID === id);
      if (stored) return [withNames(stored, request.names ?? [])];
      try {
        return [newAttachment(store, node, request)];
      } catch (error) {
        if (!isShoalError(error)) throw error;
        refused.set(id, error);
        return [];
      }
    });
    const isSame = next.length === before.length && next.every((one) => before.includes(one));
    if (!isSame) {
      const fields = { ContainerAttachments: next };
      await commit({ op: 'merge', kind: 'node', id: nodeId, fields }).catch((error: unknown) => {
        const reason = new ShoalError('unavailable', messageOf(error));
        for (const one of next) if (!before.includes(one)) refused.set(one.ID, reason);
      });
    }
    this.#refused.set(nodeId, refused);
    if (refused.size > 0) onRefused(nodeId);
  }
}

/** Creates an attachment without addresses; the allocator assigns them later. Errors are worded for the user. */
function newAttachment(view: View, node: ClusterNode, request: AttachmentRequest): ContainerAttachment {
  const asked = request.network ?? '';
  const network = networkOfTarget(view, asked);
  if (network === undefined) throw new ShoalError('not-found', `network ${asked} not found`);
  const { Name } = network.Spec;
  if (!network.Spec.Attachable) {
    const reason = `rpc error: code = PermissionDenied desc = network ${Name} not manually attachable`;
    throw new ShoalError('permission-denied', `Could not attach to network ${Name}: ${reason}`);
  }
  requireCapabilities(view, node, network);
  const { id: ID = '', names: Names = [], addresses: Chosen = [] } = request;
  return { ID, NetworkID: network.ID, Names, ...(Chosen.length > 0 && { Chosen }) };
}

/** Throws unless the node's data plane can carry the network. */
function requireCapabilities(view: View, node: ClusterNode, network: Network): void {
  const { Name } = network.Spec;
  const plane = dataPlaneOf(node);
  const host = node.Description.Hostname;
  if (plane.kind !== 'vxlan') {
    throw new ShoalError(
      'permission-denied',
      `node ${host} has no overlay networks: its containers can't join network ${Name}; "node inspect" shows what is missing`,
    );
  }
  if (
    isEncryptedIn(view.cluster(), network) &&
    !canEncrypt(node, plane) &&
    !isAlone(node, view.list('node'))
  ) {
    throw new ShoalError('permission-denied', `node ${host} can't encrypt, which network ${Name} requires`);
  }
}

/** Updates the DNS names, because a container gains names when it is created. Ignores the empty list of a restarted agent. */
function withNames(stored: ContainerAttachment, Names: string[]): ContainerAttachment {
  return Names.length === 0 || Names.join() === stored.Names.join() ? stored : { ...stored, Names };
}
