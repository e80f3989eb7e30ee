/** The read-only interface to the replicated objects. */
import type { NetworkId, ServiceId } from '../../proto/objects/ids.ts';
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
  /** What only one object may have at a time: addresses, ports, vxlan ids. */
  readonly claims: ClaimsView;
}

/** How long a released address is not assigned again while there are others. */
export const addressCooldownMs = 10 * 60_000;

export interface Holder {
  readonly kind: Kind;
  readonly id: string;
}

/** The read-only interface to the claims. */
export interface ClaimsView {
  /** The object with a claim, in the form of claimsOf. */
  holder(claim: string): Holder | undefined;
  /** The object with an address (without prefix) on a network. */
  holderOfAddress(network: NetworkId, address: string): Holder | undefined;
  /** The number of addresses in use on a network. */
  countAddresses(network: NetworkId): number;
  /**
   * Recently released addresses with the time of their release (ms since the epoch), the earliest first. For some
   * the cooldown may be over.
   */
  releasedAddresses(network: NetworkId): ReadonlyMap<string, number>;
  /** The address of a family that was assigned last on a network. */
  lastAddress(network: NetworkId, family: Family): string | undefined;
  /** The object with a vxlan id. */
  holderOfVxlanId(id: number): Holder | undefined;
  /** The highest vxlan id ever assigned; 0 before the first. */
  readonly lastVxlanId: number;
  /** The service that publishes a port in ingress mode (see portKey). */
  holderOfPort(key: string): ServiceId | undefined;
}
