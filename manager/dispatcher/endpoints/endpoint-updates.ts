import type { Avoidance } from '../../../proto/generated/shoal/v1/Avoidance.ts';
import type { EndpointsUpdate } from '../../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import type { EntrySetting } from '../../../proto/generated/shoal/v1/EntrySetting.ts';
import type { OverlayNetwork } from '../../../proto/generated/shoal/v1/OverlayNetwork.ts';
import type { OverlayService } from '../../../proto/generated/shoal/v1/OverlayService.ts';
import type { ProgrammedNode } from '../../../proto/generated/shoal/v1/ProgrammedNode.ts';
import type { ProgrammedResponse } from '../../../proto/generated/shoal/v1/ProgrammedResponse.ts';
import { isProxy } from '../../../proto/networks/data-plane.ts';
import type { NetworkId, NodeId, ServiceId } from '../../../proto/objects/ids.ts';
import type { ClusterNode } from '../../../proto/objects/objects.ts';
import { healsItself } from '../../../proto/options/cluster-settings.ts';
import { type Impairments, impairmentsOf } from '../../model/impairments.ts';
import { entrySettings } from '../../model/routes/entry-candidates.ts';
import type { View } from '../../model/view.ts';
import type { AttachmentRecords } from './container-attachments.ts';
import { buildNetworkState, buildServiceState, relevantNetworks, serviceIdsOn } from './endpoint-state.ts';
import type { LostAddresses } from './lost-addresses.ts';

/** An item as it was sent, and the revision of its update. */
interface SentItem {
  readonly text: string;
  readonly revision: number;
}

/** An item's current state, which is undefined if the node must not have the item, and that state as JSON. */
interface Item<State> {
  readonly state: State | undefined;
  readonly text: string;
}

/** Tracks what was sent to a node's data plane, what has changed since, and what the node has confirmed. */
export interface NodeProgress {
  readonly nodeId: NodeId;
  /** The items that were sent, by id. */
  readonly networks: Map<NetworkId, SentItem>;
  readonly services: Map<ServiceId, SentItem>;
  dirtyNetworks: Set<NetworkId> | 'all';
  dirtyServices: Set<ServiceId>;
  /** The other parts of an update, as they were last sent to the node, serialized as text. */
  readonly parts: Partial<Record<'attachments' | 'avoidance' | 'entry' | 'lost' | 'reportsOnly', string>>;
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
  readonly #serviceStates = new Map<ServiceId, Item<OverlayService>>();
  #entrySettings: ReadonlyMap<NodeId, EntrySetting> | undefined;
  #impairments: Impairments;
  #healsItself: boolean;

  constructor(store: View, attachments: AttachmentRecords, lost: LostAddresses) {
    this.#store = store;
    this.#attachments = attachments;
    this.#lost = lost;
    this.#impairments = impairmentsOf(store);
    this.#healsItself = healsItself(store.cluster());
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

  /** Judges the self-tests again, and returns whether a node may have to hear about that. */
  refreshImpairments(): boolean {
    const [before, healed] = [this.#impairments, this.#healsItself];
    this.#impairments = impairmentsOf(this.#store);
    this.#healsItself = healsItself(this.#store.cluster());
    return this.#impairments !== before || this.#healsItself !== healed;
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
      const network = this.#networkState(node, networkId).text;
      return {
        node_id: node.ID,
        watches: true,
        told: String(watcher.sent),
        confirmed: String(watcher.confirmed),
        network: revisionOf(watcher.networks.get(networkId), network),
        services: Object.fromEntries(
          services.flatMap(({ id }) => {
            const revision = revisionOf(watcher.services.get(id), this.#serviceState(id).text);
            return revision === '' ? [] : [[id, revision]];
          }),
        ),
      };
    });
    return { services: services.map(({ state }) => state), nodes };
  }

  /** Builds the node's next update. Returns undefined when there is nothing to send. */
  updateFor(watcher: NodeProgress): EndpointsUpdate | undefined {
    const store = this.#store;
    const node = store.get('node', watcher.nodeId);
    if (node === undefined) return undefined;
    const relevant = relevantNetworks(store, node);
    const networksBefore = new Set(watcher.networks.keys());
    const isComplete = watcher.dirtyNetworks === 'all';
    const dirty = watcher.dirtyNetworks === 'all' ? relevant : watcher.dirtyNetworks;
    watcher.dirtyNetworks = new Set();
    const stale = [...new Set([...dirty, ...networksBefore])].filter(
      (id) => dirty.has(id) || !relevant.has(id),
    );
    const [networks, removed_networks] = recordChanges(watcher.networks, stale, store.index, (id) =>
      relevant.has(id) ? this.#networkState(node, id) : undefined,
    );
    const serviceIds = watcher.dirtyServices;
    watcher.dirtyServices = new Set();
    // Adding or removing a network also adds or removes its services.
    const networksChanged =
      isComplete ||
      [...relevant].some((id) => (isProxy(node) ? dirty.has(id) : !networksBefore.has(id))) ||
      removed_networks.length > 0;
    if (networksChanged)
      for (const id of [...serviceIdsOn(store, relevant), ...watcher.services.keys()]) serviceIds.add(id);
    const [services, removed_services] = recordChanges(watcher.services, serviceIds, store.index, (id) => {
      const item = this.#serviceState(id);
      return item.state && concerns(item.state, relevant) ? item : undefined;
    });
    const complete = watcher.isFirst;
    watcher.isFirst = false;
    this.#entrySettings ??= entrySettings(store);
    const attachments = this.#attachments.responses(node);
    const entry = this.#entrySettings.get(node.ID);
    const lost = this.#lost.on(relevant);
    const avoidance = avoidanceOf(this.#impairments, node.ID);
    const reportsOnly = this.#healsItself ? undefined : { reports_only: true };
    const items = { networks, removed_networks, services, removed_services };
    const parts = {
      ...(recordPart(watcher, 'entry', entry) && { entry: entry ?? {} }),
      ...(recordPart(watcher, 'lost', lost) && { lost: { addresses: lost } }),
      ...(recordPart(watcher, 'avoidance', avoidance) && { avoidance }),
      ...(recordPart(watcher, 'attachments', attachments) && { attachments, has_attachments: true }),
    };
    const isEmpty =
      !recordPart(watcher, 'reportsOnly', reportsOnly) &&
      Object.values(items).every((list) => list.length === 0) &&
      Object.keys(parts).length === 0;
    return isEmpty ? undefined : { ...items, complete, ...parts, ...reportsOnly };
  }

  #networkState(node: ClusterNode, id: NetworkId): Item<OverlayNetwork> {
    const publicKey = (nodeId: string) => this.publicKeys.get(nodeId) ?? '';
    return itemOf(isProxy(node) ? undefined : buildNetworkState(this.#store, node, id, publicKey));
  }

  #serviceState(id: ServiceId): Item<OverlayService> {
    const item = this.#serviceStates.get(id) ?? itemOf(buildServiceState(this.#store, id));
    if (item.state !== undefined) this.#serviceStates.set(id, item);
    return item;
  }
}

function avoidanceOf({ paths, forTraffic, tasks }: Impairments, nodeId: NodeId): Avoidance {
  const unreachable = paths.ends.get(nodeId);
  return {
    ...(unreachable && { unreachable_node_ids: [...unreachable] }),
    ...(forTraffic.size > 0 && { impaired_node_ids: [...forTraffic] }),
    ...(tasks.size > 0 && { task_ids: [...tasks] }),
  };
}

function itemOf<State>(state: State | undefined): Item<State> {
  return { state, text: JSON.stringify(state) };
}

/** Compares the items `ids` with what was sent, and records their current states in `sent`. */
function recordChanges<Id, State>(
  sent: Map<Id, SentItem>,
  ids: Iterable<Id>,
  revision: number,
  current: (id: Id) => Item<State> | undefined,
): [changed: State[], removed: Id[]] {
  const changed: State[] = [];
  const removed: Id[] = [];
  for (const id of ids) {
    const item = current(id);
    if (item?.state === undefined) {
      if (sent.delete(id)) removed.push(id);
    } else if (sent.get(id)?.text !== item.text) {
      sent.set(id, { text: item.text, revision });
      changed.push(item.state);
    }
  }
  return [changed, removed];
}

/** Records `value` as sent, and returns whether it differs from the value that was sent before. */
function recordPart({ parts }: NodeProgress, name: keyof NodeProgress['parts'], value: unknown): boolean {
  const before = parts[name];
  parts[name] = JSON.stringify(value);
  return parts[name] !== before;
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
