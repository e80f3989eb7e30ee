/**
 * Shows what the objects would be after some entries, for previews and planning. Only changed objects are stored here, as an
 * overlay on the base view. Copying the store would block its thread for a second with a hundred thousand objects.
 *
 * The base view must not change while the overlay is in use. Objects that newly match an index key are listed last, in the order
 * of their changes.
 */
import type { NetworkId, ServiceId } from '../../proto/objects/ids.ts';
import { type Family, familyOf } from '../../proto/syntax/ip-address.ts';
import type { ApplyResult, Entry } from '../model/change.ts';
import type { StoreEvent } from '../model/store-event.ts';
import { type AnyObject, type IdOf, type Kind, type ObjectOf, tables } from '../model/tables.ts';
import type { ClaimsView, Holder, View } from '../model/view.ts';
import { addressClaim, claimsOf, hasSameClaims } from './exclusive-claims.ts';
import { Transaction } from './transaction.ts';

export class SpeculativeView implements View {
  readonly claims: SpeculativeClaims;
  readonly #base: View;
  /** Objects changed by the entries; null where they were removed. */
  readonly #changed = new Map<Kind, Map<string, AnyObject | null>>();
  /** The indexes that were searched so far, for the changed objects. Without them, each search would read all these objects. */
  readonly #indexes = new Map<Kind, Map<string, ChangedIndex>>();
  #lastIndex: number;

  constructor(base: View) {
    this.#base = base;
    this.claims = new SpeculativeClaims(base.claims);
    this.#lastIndex = base.index;
  }

  get index(): number {
    return this.#lastIndex;
  }

  get<K extends Kind>(kind: K, id: IdOf<K> | undefined): ObjectOf[K] | undefined {
    const changed = id === undefined ? undefined : this.#changed.get(kind)?.get(id);
    return changed === undefined
      ? this.#base.get(kind, id)
      : ((changed ?? undefined) as ObjectOf[K] | undefined);
  }

  list<K extends Kind>(kind: K): ObjectOf[K][] {
    return this.#withChanges(kind, this.#base.list(kind), this.#changed.get(kind)?.keys() ?? []);
  }

  count(kind: Kind): number {
    let count = this.#base.count(kind);
    for (const [id, object] of this.#changed.get(kind) ?? []) {
      const was = this.#base.get(kind, id as never) !== undefined;
      count += Number(object !== null) - Number(was);
    }
    return count;
  }

  find<K extends Kind>(kind: K, index: string, key: string): ObjectOf[K][] {
    const found = this.#base.find(kind, index, key);
    const changed = this.#changed.get(kind);
    if (changed === undefined) return found;
    const indexes = this.#indexes.get(kind) ?? new Map<string, ChangedIndex>();
    if (!indexes.has(index)) {
      const built = new ChangedIndex((object) => tables[kind].indexes[index]!.keysOf(object as ObjectOf[K]));
      for (const [id, object] of changed) built.set(id, object);
      this.#indexes.set(kind, indexes.set(index, built));
    }
    return this.#withChanges(kind, found, indexes.get(index)!.idsWith(key));
  }

  cluster(): ObjectOf['cluster'] | undefined {
    return this.list('cluster')[0];
  }

  /** Applies an entry as the store would; returns the events that it would report. */
  apply(entry: Entry): Exclude<ApplyResult, { ok: true }> | { ok: true; events: readonly StoreEvent[] } {
    this.#lastIndex += 1;
    const transaction = new Transaction(this, this.#lastIndex, entry.now);
    for (const change of entry.changes) {
      const refusal = transaction.add(change);
      if (refusal) return refusal;
    }
    const conflict = transaction.conflict((claim) => this.claims.holder(claim));
    if (conflict) return conflict;
    for (const { kind, op, object } of transaction.events) {
      const changed = this.#changed.get(kind) ?? new Map<string, AnyObject | null>();
      this.#changed.set(kind, changed.set(object.ID, op === 'remove' ? null : object));
      for (const index of this.#indexes.get(kind)?.values() ?? [])
        index.set(object.ID, changed.get(object.ID)!);
    }
    for (const { kind, before, after } of transaction.effects())
      this.claims.note(kind, before, after, entry.now);
    return { ok: true, events: transaction.events };
  }

  /** Applies the entries' changes to `found`. `ids` are the changed objects that belong in the result. */
  #withChanges<K extends Kind>(kind: K, found: ObjectOf[K][], ids: Iterable<string>): ObjectOf[K][] {
    const changed = this.#changed.get(kind) as ReadonlyMap<string, ObjectOf[K] | null> | undefined;
    if (changed === undefined) return found;
    const added = new Set(ids);
    const kept = found.map((object) => {
      if (!changed.has(object.ID)) return object;
      return added.delete(object.ID) ? changed.get(object.ID) : null;
    });
    return [...kept, ...[...added].map((id) => changed.get(id))].filter((one): one is ObjectOf[K] =>
      Boolean(one),
    );
  }
}

/** One index of the changed objects of one kind. */
class ChangedIndex {
  readonly #keysOf: (object: AnyObject) => readonly string[];
  readonly #ids = new Map<string, Set<string>>();
  readonly #entries = new Map<string, { readonly order: number; readonly keys: readonly string[] }>();

  constructor(keysOf: (object: AnyObject) => readonly string[]) {
    this.#keysOf = keysOf;
  }

  set(id: string, object: AnyObject | null): void {
    const { order = this.#entries.size, keys: former = [] } = this.#entries.get(id) ?? {};
    const keys = object ? this.#keysOf(object) : [];
    for (const key of former) this.#ids.get(key)!.delete(id);
    for (const key of keys) this.#ids.set(key, (this.#ids.get(key) ?? new Set<string>()).add(id));
    this.#entries.set(id, { order, keys });
  }

  /** Returns the ids in the order of their first change. */
  idsWith(key: string): string[] {
    const orderOf = (id: string) => this.#entries.get(id)!.order;
    return [...(this.#ids.get(key) ?? [])].sort((one, other) => orderOf(one) - orderOf(other));
  }
}

/** An overlay of changed claims on the base view's claims. */
class SpeculativeClaims implements ClaimsView {
  lastVxlanId: number;
  readonly #base: ClaimsView;
  /** The new holder of each changed claim; undefined for a released claim. */
  readonly #changed = new Map<string, Holder | undefined>();
  readonly #counts = new Map<NetworkId, number>();
  readonly #released = new Map<NetworkId, Map<string, number>>();
  readonly #last = new Map<string, string>();

  constructor(base: ClaimsView) {
    this.#base = base;
    this.lastVxlanId = base.lastVxlanId;
  }

  holder(claim: string): Holder | undefined {
    return this.#changed.has(claim) ? this.#changed.get(claim) : this.#base.holder(claim);
  }

  holderOfAddress(network: NetworkId, address: string): Holder | undefined {
    return this.holder(addressClaim(network, address));
  }

  countAddresses(network: NetworkId): number {
    return this.#base.countAddresses(network) + (this.#counts.get(network) ?? 0);
  }

  releasedAddresses(network: NetworkId): ReadonlyMap<string, number> {
    return this.#released.get(network) ?? this.#base.releasedAddresses(network);
  }

  lastAddress(network: NetworkId, family: Family): string | undefined {
    return this.#last.get(`${network}/${family}`) ?? this.#base.lastAddress(network, family);
  }

  holderOfVxlanId(id: number): Holder | undefined {
    return this.holder(`vxlan ${id}`);
  }

  holderOfPort(key: string): ServiceId | undefined {
    return this.holder(`port ${key}`)?.id as ServiceId | undefined;
  }

  note(kind: Kind, before: AnyObject | undefined, after: AnyObject | undefined, now: number): void {
    if (before && after && hasSameClaims(kind, before, after)) return;
    const had = new Set(before && claimsOf(kind, before));
    const has = new Set(after && claimsOf(kind, after));
    const id = (after ?? before)!.ID;
    for (const claim of had) {
      if (has.has(claim) || this.holder(claim)?.id !== id) continue;
      this.#changed.set(claim, undefined);
      this.#noteAddress(claim, false, -1, now);
    }
    for (const claim of has) {
      if (had.has(claim)) continue;
      // The claim may still have a holder, because the object that releases it may come later in the same entry.
      const step = this.holder(claim) === undefined ? 1 : 0;
      this.#changed.set(claim, { kind, id });
      this.#noteAddress(claim, true, step, now);
    }
  }

  #noteAddress(claim: string, isTaken: boolean, step: number, now: number): void {
    const [what, first, address = ''] = claim.split(' ');
    if (what === 'vxlan' && isTaken) this.lastVxlanId = Math.max(this.lastVxlanId, Number(first));
    if (what !== 'address') return;
    const network = first as NetworkId;
    this.#counts.set(network, (this.#counts.get(network) ?? 0) + step);
    const released = this.#released.get(network) ?? new Map(this.#base.releasedAddresses(network));
    this.#released.set(network, released);
    released.delete(address);
    if (isTaken) this.#last.set(`${network}/${familyOf(address)}`, address);
    else released.set(address, now);
  }
}
