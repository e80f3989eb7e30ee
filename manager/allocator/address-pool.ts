/**
 * Assigns the addresses of one network in ascending order. A released address is therefore not reused for some time, which
 * matters because peers may still send packets to it.
 */
import type { Network } from '../../proto/objects/objects.ts';
import { type Family, familyOf, formatAddress, hostOf, parseAddress } from '../../proto/syntax/ip-address.ts';
import {
  describeExhaustion,
  gatewaysOf,
  isIn,
  type Range,
  rangesOf,
  wholeRangesOf,
} from '../model/networks/address-supply.ts';
import { isRecent } from '../model/stored-time.ts';
import { addressCooldownMs, type ClaimsView } from '../model/view.ts';

/** Whether the address was released recently and has not been reassigned. */
export function isCoolingDown(
  claims: ClaimsView,
  network: Network['ID'],
  address: string,
  now: number,
): boolean {
  const releasedAt = claims.releasedAddresses(network).get(address) ?? Number.NEGATIVE_INFINITY;
  return isRecent(releasedAt, addressCooldownMs, now);
}

/** The free addresses of one network. Also tracks addresses that have been assigned but are not in the store yet. */
export class AddressPool {
  readonly #network: Network;
  readonly #claims: ClaimsView;
  readonly #now: number;
  readonly #ranges: Range[];
  readonly #gateways: Set<string>;
  readonly #assigned = new Set<string>();
  readonly #last = new Map<Family, string>();
  readonly #exhausted = new Set<Family>();
  readonly #reclaimed: Record<Family, string[]> = { 4: [], 6: [] };

  constructor(network: Network, claims: ClaimsView, now: number) {
    this.#network = network;
    this.#claims = claims;
    this.#now = now;
    this.#ranges = rangesOf(network);
    this.#gateways = new Set(gatewaysOf(network).map(formatAddress));
    for (const family of [4, 6] as const) {
      const last = claims.lastAddress(network.ID, family);
      if (last !== undefined) this.#last.set(family, last);
    }
  }

  /** Marks an address as assigned although the store doesn't have it yet. */
  markAssigned(address: string): void {
    const host = hostOf(address);
    this.#assigned.add(host);
    this.#last.set(familyOf(host), host);
  }

  /** Gives an address (with or without prefix) back to its previous holder, even if just released. Returns false if it isn't free. */
  reassign(address: string): boolean {
    const host = hostOf(address);
    if (!this.#isFree(host) || !this.#rangeOfAddress(host)) return false;
    this.#assigned.add(host);
    return true;
  }

  /**
   * Assigns an address that a user has chosen, even if just released, and returns it in CIDR form. `released` are the addresses that the same log entry
   * frees. If the address can't be assigned, the reason is added to `problems`.
   */
  takeChosen(text: string, released: readonly string[], problems: string[]): string | undefined {
    const { Name } = this.#network.Spec;
    const parsed = parseAddress(text);
    const ranges = wholeRangesOf(this.#network).filter(({ family }) => family === parsed?.family);
    const range = parsed && ranges.find((one) => isIn(one, parsed.family, parsed.value));
    if (!range) {
      const spans = ranges.map(({ family, first, last }) =>
        [first, last].map((value) => formatAddress({ family, value })).join(' to '),
      );
      const advice = spans.length > 0 ? `choose one from ${spans.join(' or ')}` : 'it has no such subnet';
      problems.push(`network ${Name} can't give the address ${text}: ${advice}`);
      return undefined;
    }
    const host = formatAddress(parsed);
    const isReleased = released.some((one) => hostOf(one) === host) && !this.#assigned.has(host);
    if (!this.#isFree(host) && !isReleased) {
      problems.push(`${host} is already in use on network ${Name}, by ${this.#describeHolder(host)}`);
      return undefined;
    }
    this.#assigned.add(host);
    return `${host}/${range.prefixBits}`;
  }

  /** Adds an address (CIDR form) that is reclaimed from its current holder in the same log entry. */
  addReclaimed(address: string): void {
    this.#reclaimed[familyOf(address)].push(address);
  }

  /** Assigns a free address and returns it in CIDR form. Returns undefined when no address is free. */
  take(family: Family): string | undefined {
    if (this.#reclaimed[family].length > 0) return this.#reclaimed[family].pop();
    if (this.#exhausted.has(family)) return undefined;
    const address = this.#nextUnused(family) ?? this.#longestReleased(family);
    if (address === undefined) {
      this.#exhausted.add(family);
      return undefined;
    }
    this.markAssigned(address);
    return `${address}/${this.#rangeOfAddress(address)!.prefixBits}`;
  }

  /** Returns a message for users that says why take() found no address, and what to do. */
  describeExhaustion(family: Family): string {
    const { ID } = this.#network;
    const added = [...this.#assigned].filter((one) => !this.#claims.holderOfAddress(ID, one));
    return describeExhaustion(this.#network, family, this.#claims.countAddresses(ID) + added.length);
  }

  #describeHolder(address: string): string {
    if (this.#gateways.has(address)) return 'its gateway: choose another address';
    return this.#claims.holderOfAddress(this.#network.ID, address)?.kind === 'node'
      ? 'a node or one of its containers: choose another address, or remove the container and wait 10 s'
      : "a task or service: choose an address outside of the network's --ip-range";
  }

  #isFree(address: string): boolean {
    return (
      !this.#assigned.has(address) &&
      !this.#gateways.has(address) &&
      this.#claims.holderOfAddress(this.#network.ID, address) === undefined
    );
  }

  #rangeOfAddress(address: string): Range | undefined {
    const parsed = parseAddress(address);
    return parsed && this.#ranges.find((range) => isIn(range, parsed.family, parsed.value));
  }

  /** The first free address after the last assigned one, wrapping around all ranges. */
  #nextUnused(family: Family): string | undefined {
    const ranges = this.#ranges.filter((range) => range.family === family);
    const last = parseAddress(this.#last.get(family) ?? '');
    const at = last ? ranges.findIndex((range) => isIn(range, family, last.value)) : -1;
    const inOrder = at < 0 ? ranges : [...ranges.slice(at), ...ranges.slice(0, at)];
    const sections = inOrder.map(({ first, last: end }) => ({ first, end }));
    if (at >= 0 && sections[0]) {
      sections.push({ first: sections[0].first, end: last!.value });
      sections[0] = { first: last!.value + 1n, end: sections[0].end };
    }
    for (const { first, end } of sections) {
      for (let value = first; value <= end; value += 1n) {
        const address = formatAddress({ family, value });
        if (this.#isFree(address) && !isCoolingDown(this.#claims, this.#network.ID, address, this.#now))
          return address;
      }
    }
    return undefined;
  }

  #longestReleased(family: Family): string | undefined {
    for (const address of this.#claims.releasedAddresses(this.#network.ID).keys()) {
      if (familyOf(address) === family && this.#isFree(address) && this.#rangeOfAddress(address))
        return address;
    }
    return undefined;
  }
}
