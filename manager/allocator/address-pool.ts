/**
 * Assigns the addresses of one network in ascending order, so that a released address is not reused for some time:
 * others may still send to it.
 */
import type { IPAMConfig, Network } from '../../proto/objects/objects.ts';
import {
  type Family,
  familyOf,
  formatAddress,
  hostOf,
  lastOf,
  parseAddress,
  parseSubnet,
  subnetsOf,
} from '../../proto/syntax/ip-address.ts';
import { isRecent } from '../model/stored-time.ts';
import { addressCooldownMs, type ClaimsView } from '../model/view.ts';

/** Addresses `first` to `last` of one subnet, which may be assigned. */
interface Range {
  readonly family: Family;
  readonly first: bigint;
  readonly last: bigint;
  readonly prefixBits: number;
}

/** The free addresses of one network. Addresses that it assigned are not in the store yet. */
export class AddressPool {
  readonly #network: Network;
  readonly #claims: ClaimsView;
  readonly #now: number;
  readonly #ranges: Range[];
  readonly #gateways: Set<string>;
  readonly #assigned = new Set<string>();
  readonly #last = new Map<Family, string>();
  readonly #exhausted = new Set<Family>();

  /** `now` in ms since the epoch. */
  constructor(network: Network, claims: ClaimsView, now: number) {
    this.#network = network;
    this.#claims = claims;
    this.#now = now;
    const { Configs } = network.IPAMOptions;
    this.#ranges = Configs.map(rangeOf).filter((range) => range !== undefined);
    this.#gateways = new Set(Configs.flatMap(({ Gateway }) => (Gateway ? normalized(Gateway) : [])));
    for (const family of [4, 6] as const) {
      const last = claims.lastAddress(network.ID, family);
      if (last !== undefined) this.#last.set(family, last);
    }
  }

  /** Marks an address as assigned that is not in the store yet. */
  markAssigned(address: string): void {
    const host = hostOf(address);
    this.#assigned.add(host);
    this.#last.set(familyOf(host), host);
  }

  /**
   * Assigns an address (with or without prefix) again to its previous user, even if it was released recently. Returns
   * false when it is not free.
   */
  reassign(address: string): boolean {
    const host = hostOf(address);
    if (!this.#isFree(host) || !this.#rangeOfAddress(host)) return false;
    this.#assigned.add(host);
    return true;
  }

  /** Assigns a free address, in CIDR form; undefined when there is none. */
  take(family: Family): string | undefined {
    if (this.#exhausted.has(family)) return undefined;
    const address = this.#nextUnused(family) ?? this.#longestReleased(family);
    if (address === undefined) {
      this.#exhausted.add(family);
      return undefined;
    }
    this.markAssigned(address);
    return `${address}/${this.#rangeOfAddress(address)!.prefixBits}`;
  }

  /** Explains for users why take() found no address, and what to do. */
  describeExhaustion(family: Family): string {
    const configs = this.#network.IPAMOptions.Configs.filter(
      ({ Subnet = '' }) => familyOf(Subnet) === family,
    );
    const subnets = configs.map((config) => config.IPRange || config.Subnet).join(', ');
    const inUse =
      family === 6
        ? ''
        : `: ${this.#claims.countAddresses(this.#network.ID) + this.#countNewlyAssigned()} in use`;
    return `no free address in network ${this.#network.Spec.Name} (subnet ${subnets}${inUse}): stop tasks on it, or create a network with a larger subnet`;
  }

  #countNewlyAssigned(): number {
    return [...this.#assigned].filter((one) => !this.#claims.holderOfAddress(this.#network.ID, one)).length;
  }

  #isFree(address: string): boolean {
    return (
      !this.#assigned.has(address) &&
      !this.#gateways.has(address) &&
      this.#claims.holderOfAddress(this.#network.ID, address) === undefined
    );
  }

  #wasReleasedRecently(address: string): boolean {
    return isRecent(
      this.#claims.releasedAddresses(this.#network.ID).get(address) ?? Number.NEGATIVE_INFINITY,
      addressCooldownMs,
      this.#now,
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
        if (this.#isFree(address) && !this.#wasReleasedRecently(address)) return address;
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

function isIn(range: Range, family: Family, value: bigint): boolean {
  return range.family === family && value >= range.first && value <= range.last;
}

/** The normalized text of an address. */
function normalized(address: string): string[] {
  const parsed = parseAddress(hostOf(address));
  return parsed ? [formatAddress(parsed)] : [];
}

/**
 * The assignable addresses of a subnet: all except the first, which is the subnet's own, and the last of an IPv4
 * subnet, which is for broadcasts.
 */
function rangeOf(config: IPAMConfig): Range | undefined {
  const subnet = parseSubnet(config.Subnet ?? '');
  if (!subnet) return undefined;
  const { family, prefixBits } = subnet;
  const [part] = subnetsOf([{ Subnet: config.IPRange ?? '' }]);
  const lowest = subnet.base + 1n;
  const highest = family === 4 ? lastOf(subnet) - 1n : lastOf(subnet);
  const first = part && part.base > lowest ? part.base : lowest;
  const last = part && lastOf(part) < highest ? lastOf(part) : highest;
  return first <= last ? { family, first, last, prefixBits } : undefined;
}
