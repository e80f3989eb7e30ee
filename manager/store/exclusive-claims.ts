/**
 * Claims are resources that only one object may have at a time: an address on a network, a vxlan id, a published port, a route,
 * and the role of ingress network.
 *
 * Claims are derived from the objects. They are checked as entries are applied, because two writers that both checked before
 * writing may still conflict. Recently released addresses are remembered, because peers may still send packets to them.
 */

import { portKey } from '../../proto/networks/published-ports.ts';
import type { NetworkId, ServiceId } from '../../proto/objects/ids.ts';
import { vxlanIdListOption } from '../../proto/objects/objects.ts';
import { isTerminal } from '../../proto/objects/task-state.ts';
import { routeLabel } from '../../proto/routes/route.ts';
import { type Family, familyOf, hostOf } from '../../proto/syntax/ip-address.ts';
import { ShardedMap } from '../event-loop/sharded-map.ts';
import { routeClaims } from '../model/routes/route-checks.ts';
import type { AnyObject, Kind, ObjectOf } from '../model/tables.ts';
import { addressCooldownMs, type ClaimsView, type Holder } from '../model/view.ts';

/** The part of the claims that is kept in a snapshot; the rest is derived from the objects. */
export interface ClaimsMemory {
  readonly lastVxlanId: number;
  /** The most recently assigned address for each `network/family`. */
  readonly last: readonly (readonly [string, string])[];
  readonly resting: readonly (readonly [NetworkId, readonly (readonly [string, number])[]])[];
}

/** Returns an object's claims as strings. Two objects conflict when they have a string in common. */
export function claimsOf(kind: Kind, object: AnyObject): string[] {
  switch (kind) {
    case 'task':
      return attachmentsOf(object as ObjectOf['task']).flatMap(({ NetworkID, Addresses }) =>
        Addresses.map((address) => addressClaim(NetworkID, address)),
      );
    case 'node': {
      const { Attachments = [], ContainerAddresses = [] } = object as ObjectOf['node'];
      return [...Attachments, ...ContainerAddresses].flatMap(({ NetworkID, Addresses }) =>
        Addresses.map((address) => addressClaim(NetworkID, address)),
      );
    }
    case 'service': {
      const { Spec, Endpoint } = object as ObjectOf['service'];
      const { VirtualIPs, Ports } = Endpoint;
      return [
        ...routeClaims(Spec),
        ...(Ports ?? [])
          .filter((port) => port.PublishMode !== 'host' && port.PublishedPort)
          .map((port) => `port ${portKey(port)}`),
        ...(VirtualIPs ?? []).map(({ NetworkID, Addr }) => addressClaim(NetworkID, Addr)),
      ];
    }
    case 'network': {
      const { DriverState, Spec, IsRetired } = object as ObjectOf['network'];
      const ids = DriverState?.Options?.[vxlanIdListOption]?.split(',') ?? [];
      return [...ids.map((id) => `vxlan ${id}`), ...(Spec.Ingress && !IsRetired ? ['ingress'] : [])];
    }
    default:
      return [];
  }
}

/** Returns the attachments whose addresses a task occupies. An ended task occupies none. */
function attachmentsOf({ NetworksAttachments, Status }: ObjectOf['task']) {
  return NetworksAttachments === undefined || isTerminal(Status.State) ? [] : NetworksAttachments;
}

/** Whether two versions of an object certainly have the same claims. This test is cheaper than computing both lists. */
export function hasSameClaims(kind: Kind, before: AnyObject | undefined, after: AnyObject): boolean {
  if (before === undefined) return claimsOf(kind, after).length === 0;
  switch (kind) {
    case 'task': {
      const [task, next] = [before as ObjectOf['task'], after as ObjectOf['task']];
      if (task.NetworksAttachments !== next.NetworksAttachments) return false;
      return !next.NetworksAttachments || isTerminal(task.Status.State) === isTerminal(next.Status.State);
    }
    case 'node': {
      const [node, next] = [before as ObjectOf['node'], after as ObjectOf['node']];
      return node.Attachments === next.Attachments && node.ContainerAddresses === next.ContainerAddresses;
    }
    case 'service': {
      const [service, next] = [before as ObjectOf['service'], after as ObjectOf['service']];
      return (
        service.Endpoint === next.Endpoint && service.Spec.Labels[routeLabel] === next.Spec.Labels[routeLabel]
      );
    }
    case 'network': {
      const [network, next] = [before as ObjectOf['network'], after as ObjectOf['network']];
      return (
        network.DriverState === next.DriverState &&
        network.Spec === next.Spec &&
        network.IsRetired === next.IsRetired
      );
    }
    default:
      return true;
  }
}

/** The claim to an address (with or without prefix) on a network. */
export function addressClaim(network: NetworkId, address: string): string {
  return `address ${network} ${hostOf(address)}`;
}

/** Describes a claim in an error message. */
export function describeClaim(claim: string): string {
  const [what, first, second] = claim.split(' ');
  switch (what) {
    case 'address':
      return `address ${second} of network ${first}`;
    case 'port':
      return `port ${first}`;
    case 'vxlan':
      return `vxlan id ${first}`;
    default:
      return 'the role of ingress network';
  }
}

/** The holders of one network's addresses. */
interface Addresses {
  readonly holders: ShardedMap<Holder>;
  count: number;
}

export class Claims implements ClaimsView {
  lastVxlanId = 0;
  /** The holders of all claims except addresses. Addresses are kept separately, because there may be a million. */
  readonly #holders = new Map<string, Holder>();
  /** The addresses of each network that has any in use. */
  readonly #addresses = new Map<NetworkId, Addresses>();
  readonly #released = new Map<NetworkId, Map<string, number>>();
  readonly #last = new Map<string, string>();
  /** The existing networks. Released addresses are remembered only for these networks. */
  readonly #networks = new Set<NetworkId>();

  holder(claim: string): Holder | undefined {
    const [what, first, second] = claim.split(' ');
    return what === 'address' ? this.holderOfAddress(first as NetworkId, second!) : this.#holders.get(claim);
  }

  holderOfAddress(network: NetworkId, address: string): Holder | undefined {
    return this.#addresses.get(network)?.holders.get(hostOf(address));
  }

  countAddresses(network: NetworkId): number {
    return this.#addresses.get(network)?.count ?? 0;
  }

  releasedAddresses(network: NetworkId): ReadonlyMap<string, number> {
    return this.#released.get(network) ?? new Map();
  }

  lastAddress(network: NetworkId, family: Family): string | undefined {
    return this.#last.get(`${network}/${family}`);
  }

  holderOfVxlanId(id: number): Holder | undefined {
    return this.#holders.get(`vxlan ${id}`);
  }

  holderOfPort(key: string): ServiceId | undefined {
    return this.#holders.get(`port ${key}`)?.id as ServiceId | undefined;
  }

  /** Updates the claims for one object's change at `now` (ms since the epoch). */
  note(kind: Kind, before: AnyObject | undefined, after: AnyObject | undefined, now: number): void {
    if (before && after && hasSameClaims(kind, before, after)) return;
    if (!before && kind === 'task') {
      this.#noteNewTask(after as ObjectOf['task']);
      return;
    }
    const had = new Set(before && claimsOf(kind, before));
    const has = new Set(after && claimsOf(kind, after));
    const id = (after ?? before)!.ID;
    for (const claim of had) if (!has.has(claim)) this.#release(claim, id, now);
    for (const claim of has) if (!had.has(claim)) this.#take(claim, { kind, id });
    if (kind !== 'network') return;
    if (after) this.#networks.add(id as NetworkId);
    else this.#forget(id as NetworkId);
  }

  /** A fast path: a starting manager adds a million tasks one after the other. */
  #noteNewTask(task: ObjectOf['task']): void {
    for (const { NetworkID, Addresses } of attachmentsOf(task)) {
      for (const address of Addresses) {
        this.#takeAddress(NetworkID, hostOf(address), { kind: 'task', id: task.ID });
      }
    }
  }

  /** Returns the claim data that a snapshot needs besides the objects. Equal claims give an equal result. */
  memory(): ClaimsMemory {
    const resting = [...this.#released].map(([network, addresses]) => [network, [...addresses]] as const);
    return { lastVxlanId: this.lastVxlanId, last: byKey([...this.#last]), resting: byKey(resting) };
  }

  /** Restores the claim data from a snapshot. Call this after the snapshot's objects were added. */
  restore(memory: ClaimsMemory | undefined): void {
    if (!memory) return;
    this.lastVxlanId = memory.lastVxlanId;
    this.#last.clear();
    for (const [key, address] of memory.last) this.#last.set(key, address);
    for (const [network, addresses] of memory.resting) this.#released.set(network, new Map(addresses));
  }

  #take(claim: string, holder: Holder): void {
    const [what, first, second] = claim.split(' ');
    if (what === 'address') {
      this.#takeAddress(first as NetworkId, second!, holder);
      return;
    }
    this.#holders.set(claim, holder);
    if (what === 'vxlan') this.lastVxlanId = Math.max(this.lastVxlanId, Number(first));
  }

  #takeAddress(network: NetworkId, address: string, holder: Holder): void {
    let taken = this.#addresses.get(network);
    if (taken === undefined) {
      taken = { holders: new ShardedMap(), count: 0 };
      this.#addresses.set(network, taken);
    }
    if (taken.holders.set(address, holder)) taken.count += 1;
    if (!this.#networks.has(network)) return;
    this.#released.get(network)?.delete(address);
    this.#last.set(`${network}/${familyOf(address)}`, address);
  }

  #release(claim: string, id: string, now: number): void {
    if (this.holder(claim)?.id !== id) return;
    const [what, first, second] = claim.split(' ');
    if (what === 'address') this.#releaseAddress(first as NetworkId, second!, now);
    else this.#holders.delete(claim);
  }

  #releaseAddress(network: NetworkId, address: string, now: number): void {
    const taken = this.#addresses.get(network)!;
    taken.holders.delete(address);
    taken.count -= 1;
    if (taken.count === 0) this.#addresses.delete(network);
    if (!this.#networks.has(network)) return;
    const released = this.#released.get(network) ?? new Map<string, number>();
    this.#released.set(network, released);
    released.delete(address);
    released.set(address, now);
    for (const [old, time] of released) {
      if (time > now - addressCooldownMs) break;
      released.delete(old);
    }
  }

  #forget(network: NetworkId): void {
    this.#networks.delete(network);
    this.#released.delete(network);
    for (const family of [4, 6]) this.#last.delete(`${network}/${family}`);
  }
}

function byKey<T extends readonly [string, unknown]>(entries: readonly T[]): T[] {
  return [...entries].sort(([a], [b]) => (a < b ? -1 : 1));
}
