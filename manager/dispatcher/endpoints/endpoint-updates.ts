import type { EndpointsUpdate } from '../../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import type { EntrySetting } from '../../../proto/generated/shoal/v1/EntrySetting.ts';
import type { OverlayNetwork } from '../../../proto/generated/shoal/v1/OverlayNetwork.ts';
import type { OverlayService } from '../../../proto/generated/shoal/v1/OverlayService.ts';
import type { ProgrammedNode } from '../../../proto/generated/shoal/v1/ProgrammedNode.ts';
import type { ProgrammedResponse } from '../../../proto/generated/shoal/v1/ProgrammedResponse.ts';
import { isProxy } from '../../../proto/networks/data-plane.ts';
import type { NetworkId, NodeId, ServiceId } from '../../../proto/objects/ids.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { entrySettings } from '../../model/routes/entry-candidates.ts';
import type { View } from '../../model/view.ts';
import type { AttachmentRecords } from './container-attachments.ts';
import {
  buildNetworkState,
  buildServiceState,
  relevantNetworks,
  serviceIdsOn,
  stateForNode,
} from './endpoint-state.ts';
import type { LostAddresses } from './lost-addresses.ts';

/** An item as it was sent, and the revision of its update. */
interface SentItem {
  readonly text: string;
  readonly revision: number;
}

/** The items of an update. */
interface Items {
  readonly networks: OverlayNetwork[];
  readonly removed_networks: string[];
  readonly services: OverlayService[];
  readonly removed_services: string[];
}

/** Tracks what was sent to a node's data plane, what has changed since, and what the node has confirmed. */
export interface NodeProgress {
  readonly nodeId: NodeId;
  /** The items that were sent, by id. */
  readonly networks: Map<NetworkId, SentItem>;
  readonly services: Map<ServiceId, SentItem>;
  dirtyNetworks: Set<NetworkId> | 'all';
  dirtyServices: Set<ServiceId>;
  /** The last attachment responses that were sent to the node, serialized as text. */
  attachments: string;
  /** The last entry setting that was sent to the node, serialized as text. */
  entry?: string | undefined;
  /** The last list of lost addresses that was sent to the node, serialized as text. */
  lost: string;
  isFirst: boolean;
  /** Index of the last update that was sent. */
  sent: number;
  /** Index of the last update that the node has programmed. */
  confirmed: number;
}

export class EndpointUpdates {
  readonly #store: View;
  readonly #attachments: AttachmentRecords;
  readonly #lost: LostAddresses;
  /** The WireGuard keys that the nodes have reported. */
  readonly publicKeys = new Map<string, string>();
  /** Cache of service states, shared by all nodes. An entry is dropped when its service changes. */
  readonly #serviceStates = new Map<
    ServiceId,
    { readonly state: OverlayService | undefined; readonly text: string }
  >();
  #entrySettings: ReadonlyMap<NodeId, EntrySetting> | undefined;

  constructor(store: View, attachments: AttachmentRecords, lost: LostAddresses) {
    this.#store = store;
    this.#attachments = attachments;
    this.#lost = lost;
  }

  /** Drops the cached states of services that have changed. */
  forget(services: Iterable<ServiceId> = this.#serviceStates.keys()): void {
    for (const id of services) this.#serviceStates.delete(id);
  }

  /** Computes the nodes' entry settings again, and returns whether they have changed. */
  refreshEntrySettings(): boolean {
    const before = JSON.stringify([...(this.#entrySettings ?? [])]);
    this.#entrySettings = entrySettings(this.#store);
    return JSON.stringify([...this.#entrySettings]) !== before;
  }

  /** Returns which nodes have programmed which parts of a network. */
  programmed(networkId: NetworkId, watchers: ReadonlyMap<NodeId, NodeProgress>): ProgrammedResponse {
    const store = this.#store;
    const services = [...serviceIdsOn(store, [networkId])].flatMap((id) => {
      const { state } = this.#serviceState(id);
      return state !== undefined && concerns(state, new Set([networkId])) ? [{ id, state }] : [];
    });
    const nodes = store.find('node', 'network', networkId).map((node): ProgrammedNode => {
      const watcher = watchers.get(node.ID);
      if (watcher === undefined || watcher.isFirst) return { node_id: node.ID, watches: false };
      const network = JSON.stringify(this.#networkState(node, networkId));
      return {
        node_id: node.ID,
        watches: true,
        told: String(watcher.sent),
        confirmed: String(watcher.confirmed),
        network: revisionOf(watcher.networks.get(networkId), network),
        services: Object.fromEntries(
          services.flatMap(({ id }) => {
            const revision = revisionOf(watcher.services.get(id), this.#serviceState(id, node).text);
            return revision === '' ? [] : [[id, revision]];
          }),
        ),
      };
    });
    return { services: services.map(({ state }) => state), nodes };
  }

  /** Builds the node's next update. Returns undefined when there is nothing to send. */
  updateFor(watcher: NodeProgress): (Items & EndpointsUpdate) | undefined {
    const store = this.#store;
    const node = store.get('node', watcher.nodeId);
    if (node === undefined) return undefined;
    const relevant = relevantNetworks(store, node);
    const networksBefore = new Set(watcher.networks.keys());
    const isComplete = watcher.dirtyNetworks === 'all';
    const dirty = watcher.dirtyNetworks === 'all' ? relevant : watcher.dirtyNetworks;
    watcher.dirtyNetworks = new Set();
    const update: Items = { networks: [], removed_networks: [], services: [], removed_services: [] };
    for (const id of new Set([...dirty, ...networksBefore])) {
      if (!dirty.has(id) && relevant.has(id)) continue;
      const state = relevant.has(id) ? this.#networkState(node, id) : undefined;
      recordDifference(watcher.networks, id, state, update.networks, update.removed_networks, store.index);
    }
    const services = watcher.dirtyServices;
    watcher.dirtyServices = new Set();
    // Adding or removing a network also adds or removes its services.
    const networksChanged =
      isComplete ||
      [...relevant].some((id) => (isProxy(node) ? dirty.has(id) : !networksBefore.has(id))) ||
      update.removed_networks.length > 0;
    if (networksChanged)
      for (const id of [...serviceIdsOn(store, relevant), ...watcher.services.keys()]) services.add(id);
    for (const id of services) {
      const { state, text } = this.#serviceState(id, node);
      const isConcerned = state !== undefined && concerns(state, relevant);
      recordDifference(
        watcher.services,
        id,
        isConcerned ? state : undefined,
        update.services,
        update.removed_services,
        store.index,
        text,
      );
    }
    const isFirst = watcher.isFirst;
    watcher.isFirst = false;
    const attachments = this.#attachments.responses(node);
    const text = JSON.stringify(attachments);
    const sendsAttachments = isFirst || text !== watcher.attachments;
    watcher.attachments = text;
    this.#entrySettings ??= entrySettings(store);
    const entry = this.#entrySettings.get(node.ID);
    const entryText = entry && JSON.stringify(entry);
    const sendsEntry = entryText !== watcher.entry;
    watcher.entry = entryText;
    const lost = this.#lost.on(relevant);
    const lostText = JSON.stringify(lost);
    const sendsLost = lostText !== watcher.lost;
    watcher.lost = lostText;
    const isEmpty = Object.values(update).every((list: readonly unknown[]) => list.length === 0);
    if (isEmpty && !sendsAttachments && !sendsEntry && !sendsLost) return undefined;
    return {
      ...update,
      complete: isFirst,
      ...(sendsEntry ? { entry: entry ?? {} } : {}),
      ...(sendsLost ? { lost: { addresses: lost } } : {}),
      ...(sendsAttachments ? { attachments, has_attachments: true } : {}),
    };
  }

  #networkState(node: ClusterNode, id: NetworkId): OverlayNetwork | undefined {
    if (isProxy(node)) return undefined;
    return buildNetworkState(this.#store, node, id, (nodeId) => this.publicKeys.get(nodeId) ?? '');
  }

  /** Returns a service's full state or, if `node` is given, the state to send to that node. */
  #serviceState(id: ServiceId, node?: ClusterNode) {
    let cached = this.#serviceStates.get(id);
    if (cached === undefined) {
      const state = buildServiceState(this.#store, id);
      cached = { state, text: JSON.stringify(state) };
      if (state !== undefined) this.#serviceStates.set(id, cached);
    }
    const state = cached.state && node ? stateForNode(this.#store, node, cached.state) : cached.state;
    if (state !== cached.state) return { state, text: JSON.stringify(state) };
    return cached;
  }
}

/** Compares an item with what was sent: adds it to `changed` or `removed`, and records it in `sent`. */
function recordDifference<Id extends string, Item extends object>(
  sent: Map<Id, SentItem>,
  id: Id,
  state: Item | undefined,
  changed: Item[],
  removed: string[],
  revision: number,
  text = JSON.stringify(state),
): void {
  if (state === undefined) {
    if (sent.delete(id)) removed.push(id);
    return;
  }
  if (sent.get(id)?.text === text) return;
  sent.set(id, { text, revision });
  changed.push(state);
}

/** Returns the revision in which the item's current state was sent, or an empty string if that state has not been sent. */
function revisionOf(sent: SentItem | undefined, text: string): string {
  return sent?.text === text ? String(sent.revision) : '';
}

function concerns(service: OverlayService, networks: ReadonlySet<string>): boolean {
  return (
    (service.networks ?? []).some(({ network_id }) => networks.has(network_id ?? '')) ||
    (service.endpoints ?? []).some(({ addresses }) =>
      Object.keys(addresses ?? {}).some((id) => networks.has(id)),
    )
  );
}
