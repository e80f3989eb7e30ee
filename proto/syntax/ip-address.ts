/**
 * IPv4 and IPv6 addresses and subnets as numbers: parsing, formatting, comparison. Used by the allocator, by the
 * validation of networks, and by agents, which compare subnets with their hosts' networks.
 */
import ipaddr from 'ipaddr.js';

export type Family = 4 | 6;

export interface Address {
  readonly family: Family;
  readonly value: bigint;
}

/** All addresses that share their first `prefixBits` bits with `base`, which is the subnet's lowest address. */
export interface Subnet {
  readonly family: Family;
  readonly base: bigint;
  readonly prefixBits: number;
}

const bitsOf: Readonly<Record<Family, number>> = { 4: 32, 6: 128 };
const ipv6Shifts = Array.from({ length: 16 }, (_, index) => BigInt(120 - 8 * index));

// ipaddr.js also accepts octal, hexadecimal and short IPv4 addresses, zones and long groups. Docker refuses them.
const dottedForm = /^(?:(?:0|[1-9]\d{0,2})\.){3}(?:0|[1-9]\d{0,2})$/;
const colonForm = /^(?:::)?(?:[\da-f]{1,4}(?:::?(?=[\da-f])|::$|$))*$/i;

/** Parses an IP address. Returns undefined when `text` is not an address. */
export function parseAddress(text: string): Address | undefined {
  try {
    if (dottedForm.test(text)) {
      return {
        family: 4,
        value: BigInt(ipaddr.IPv4.parse(text).octets.reduce((sum, part) => sum * 256 + part)),
      };
    }
    if (!colonForm.test(text)) return undefined;
    return {
      family: 6,
      value: ipaddr.IPv6.parse(text).parts.reduce((sum, part) => (sum << 16n) | BigInt(part), 0n),
    };
  } catch {
    return undefined;
  }
}

/** Like parseAddress, but an IPv6 address may end in dotted notation, and an IPv4-mapped address is returned as IPv4. */
export function parseUnmapped(text: string): Address | undefined {
  const address = parseAddress(
    text.replace(/(?<=:)[^:]*\.[^:]*$/, (dotted) => {
      const digits = parseAddress(dotted)?.value.toString(16).padStart(8, '0');
      return digits ? `${digits.slice(0, 4)}:${digits.slice(4)}` : dotted;
    }),
  );
  return address && address.value >> 32n === 0xffffn
    ? { family: 4, value: address.value & 0xffff_ffffn }
    : address;
}

/** The 4 or 16 bytes of an address. */
export function bytesOf({ family, value }: Address): number[] {
  const shifts = family === 4 ? ipv6Shifts.slice(-4) : ipv6Shifts;
  return shifts.map((shift) => Number((value >> shift) & 255n));
}

/** Returns the 8 or 32 hexadecimal digits of an address, or zeros when `text` is not an address. */
export function digitsOf(text: string): string {
  return (parseAddress(text)?.value ?? 0n).toString(16).padStart(isIpv6(text) ? 32 : 8, '0');
}

/** Formats an address in its canonical form: dotted for IPv4, and RFC 5952 for IPv6. */
export function formatAddress(address: Address): string {
  return ipaddr.fromByteArray(bytesOf(address)).toString();
}

/** Parses `address/bits` and clears the host bits; undefined when `text` is no subnet. */
export function parseSubnet(text: string, parseHost = parseAddress): Subnet | undefined {
  const [host, prefix, ...rest] = text.split('/');
  const address = parseHost(host ?? '');
  if (address === undefined || rest.length > 0 || !/^\d{1,3}$/.test(prefix ?? '')) return undefined;
  const prefixBits = Number(prefix);
  if (prefixBits > bitsOf[address.family]) return undefined;
  const size = sizeOf({ family: address.family, prefixBits });
  return { family: address.family, base: (address.value / size) * size, prefixBits };
}

/** Returns a subnet or a single address in the normal form of a subnet; undefined when `text` is neither. */
export function normalSubnet(text: string): string | undefined {
  const address = parseAddress(text);
  const subnet = parseSubnet(address ? `${text}/${bitsOf[address.family]}` : text);
  return subnet && formatSubnet(subnet);
}

export function formatSubnet({ family, base, prefixBits }: Subnet): string {
  return `${formatAddress({ family, value: base })}/${prefixBits}`;
}

/** The number of addresses of a subnet. */
export function sizeOf({ family, prefixBits }: Pick<Subnet, 'family' | 'prefixBits'>): bigint {
  return 1n << BigInt(bitsOf[family] - prefixBits);
}

/** The last address of a subnet; with IPv4 it is the broadcast address. */
export function lastOf(subnet: Subnet): bigint {
  return subnet.base + sizeOf(subnet) - 1n;
}

export function overlaps(a: Subnet, b: Subnet): boolean {
  return a.family === b.family && a.base <= lastOf(b) && b.base <= lastOf(a);
}

export function contains(subnet: Subnet, { family, value }: Address): boolean {
  return family === subnet.family && value >= subnet.base && value <= lastOf(subnet);
}

/** Removes the prefix length from an address in CIDR form. */
export function hostOf(cidr: string): string {
  const slash = cidr.indexOf('/');
  return slash < 0 ? cidr : cidr.slice(0, slash);
}

/** Whether an address or subnet is written as IPv6. */
export function isIpv6(text: string): boolean {
  return text.includes(':');
}

/** The family of an address or subnet, by its notation. */
export function familyOf(text: string): Family {
  return isIpv6(text) ? 6 : 4;
}

/** The subnets in an IPAM configuration; invalid ones are left out. */
export function subnetsOf(configs: readonly { Subnet?: string }[] | undefined): Subnet[] {
  return (configs ?? []).map((config) => parseSubnet(config.Subnet ?? '')).filter((one) => one !== undefined);
}

/** Derives a MAC address from an IPv4 address, as engines before version 28 do. The address may have a prefix length. */
export function macAddressOf(ipv4: string): string {
  return `0242${digitsOf(hostOf(ipv4))}`.match(/../g)!.join(':');
}

/** Formats an IPv6 address as nft prints a raw payload: 0x, then the hexadecimal digits without leading zeros. */
export function formatHexadecimal(address: string): string {
  return `0x${digitsOf(address).replace(/^0+(?=.)/, '')}`;
}
