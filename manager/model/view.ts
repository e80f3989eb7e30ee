/** The read-only interface to the replicated objects. */
import type { NetworkId, NodeId, ServiceId } from '../../proto/objects/ids.ts';
import { nodeName, nodeReference } from '../../proto/objects/node.ts';
import type { Family } from '../../proto/syntax/ip-address.ts';
import type { IdOf, Kind, ObjectOf } from './tables.ts';

/** A read-only view of the store, for reconcilers and the API. */
export interface View {
  /** Raft index of the last applied entry. */
  readonly index: number;
  get<K extends Kind>(kind: K, id: IdOf<K> | undefined): ObjectOf[K] | undefined;
  /** All objects of a kind, in order of creation. */
  list<K extends Kind>(kind: K): ObjectOf[K][];
  count(kind: Kind): number;
  /** Objects with `key` in the index `index` (see tables.ts), older ones first. */
  find<K extends Kind>(kind: K, index: string, key: string): ObjectOf[K][];
  /** The cluster object; undefined before the first entry. */
  cluster(): ObjectOf['cluster'] | undefined;
  /** The resources that only one object may hold at a time: addresses, ports and vxlan ids. */
  readonly claims: ClaimsView;
}

/** The hostname of a node, or its id when the node is unknown or has no hostname yet. */
export function nodeNameById(view: Pick<View, 'get'>, id = '(none)'): string {
  const node = view.get('node', id as NodeId);
  return node ? nodeName(node) : id;
}

/** Like `nodeNameById`, for a command that users paste into a shell. */
export function nodeReferenceById(view: Pick<View, 'get'>, id: NodeId): string {
  const node = view.get('node', id);
  return node ? nodeReference(node) : id;
}

/** How long a released address stays unused, provided that other addresses are free. */
export const addressCooldownMs = 10 * 60_000;

export interface Holder {
  readonly kind: Kind;
  readonly id: string;
}

/** The read-only interface to the claims. */
export interface ClaimsView {
  /** Returns the object that holds a claim. `claim` has the format that claimsOf returns. */
  holder(claim: string): Holder | undefined;
  /** Returns the object that holds an address (without prefix) on a network. */
  holderOfAddress(network: NetworkId, address: string): Holder | undefined;
  /** The number of addresses in use on a network. */
  countAddresses(network: NetworkId): number;
  /** Returns recently released addresses with their release times (ms since the epoch), earliest first. Some may be past their cooldown. */
  releasedAddresses(network: NetworkId): ReadonlyMap<string, number>;
  /** Returns the most recently assigned address of an IP family on a network. */
  lastAddress(network: NetworkId, family: Family): string | undefined;
  /** Returns the object that holds a vxlan id. */
  holderOfVxlanId(id: number): Holder | undefined;
  /** The highest vxlan id ever assigned; 0 before the first. */
  readonly lastVxlanId: number;
  /** The service that publishes a port in ingress mode (see portKey). */
  holderOfPort(key: string): ServiceId | undefined;
}
