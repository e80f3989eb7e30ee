/**
 * Plans the WireGuard tunnels that carry the vxlan packets of encrypted networks between hosts. Pure.
 *
 * A node has one key, or two keys during a rotation. Each key has its own interface and address. Peers accept both keys, so a rotation loses no packets.
 * The address is derived from the key, so no addresses have to be assigned, and WireGuard ensures that packets from that address come from the key's
 * owner. A vxlan interface is bound to the key's interface and can't exist without it.
 */

import { wireguardPorts } from '../../../proto/options/ports.ts';
import { joinHostPort, splitHostPort } from '../../../proto/syntax/host-port.ts';
import type { DesiredDataPlane } from '../desired-state.ts';

/** A key occupies one of two slots. Each slot has its own interface and UDP port. */
export type KeySlot = 0 | 1;

export interface PublicKey {
  readonly slot: KeySlot;
  /** The public key in base64. */
  readonly key: string;
  /** Whether the peers start the handshakes with this key. Used only for this node's own keys. */
  readonly startsHandshake?: boolean;
}

/** A node's keys. For this node, the key to send from comes first. For a peer, the key to send to comes first. */
export type PublicKeys = readonly PublicKey[];

export interface Tunnel {
  readonly name: string;
  readonly port: number;
  /** The public key in base64. */
  readonly publicKey: string;
  /** This node's address in the tunnel, without prefix. */
  readonly address: string;
  readonly mtu: number;
  /**
   * Whether packets to peers leave through this tunnel. Both tunnels have routes to all peers. A vxlan interface uses the route with the lower metric,
   * even when it is bound to the other tunnel. The packet then has the wrong tunnel's source address, and the receiver drops it.
   */
  readonly isSentFrom: boolean;
  /** The peers by public key. */
  readonly peers: ReadonlyMap<string, TunnelPeer>;
}

export interface TunnelPeer {
  readonly endpoint: string;
  /** The source address of the peer's packets. */
  readonly address: string;
  /**
   * The interval of keepalives, or 0. They keep a remote peer's path through routers open. They also start the handshake with a peer's new key, because
   * the peer sends from that key only after the handshakes.
   */
  readonly keepaliveSeconds: number;
  /** Whether NAT may change the endpoint. Unknown for a peer that was read from the kernel. */
  readonly isRemote?: boolean;
}

/** The peers as this process last configured them, by interface name. The kernel can't tell, because it updates endpoints from received packets. */
export type GivenEndpoints = ReadonlyMap<string, Tunnel['peers']>;

/** An interface's address, the metric of that address's route, and the interface's MTU. */
export interface GivenAddress {
  readonly address: string;
  readonly metric: number | undefined;
  readonly mtu: number | undefined;
}

/** Tunnels by interface name. */
export type Tunnels = ReadonlyMap<string, Tunnel>;

export interface TunnelOperation {
  readonly kind: 'tunnel';
  readonly tunnel: Tunnel;
  readonly isNew: boolean;
  readonly replaces: boolean;
  /** The keys of the peers that keep their endpoint, because only WireGuard knows the port that a router has chosen. */
  readonly learned?: ReadonlySet<string>;
}

/** WireGuard's headers and an IPv4 header take 60 of Ethernet's 1500 bytes. A tunnel with a higher MTU sends its largest packets as fragments. */
const tunnelMtu = 1440;
/** The headers of vxlan over IPv6. */
const vxlanBytes = 70;
export const tunnelPattern = 'shwg*';
const prefixLength = 48;
/** The metrics of the two tunnels' routes to the peers. The route with the lower metric is used. */
const sentFromMetric = 128;
const otherMetric = 256;
/** The last digit of a key has two unused bits. If one peer's key sets them, `wg` refuses the configuration of all peers. */
const keyPattern = /^([01]):([A-Za-z0-9+/]{42}[AEIMQUYcgkosw048]=)$/;
/** The prefix of addresses inside tunnels. It lies in fd00::/8, the range for locally assigned addresses. */
const prefix = 'fd73:686f:616c';
/** The keepalive interval. Keepalives start a handshake, and repeat it if it is lost. */
const handshakeRetrySeconds = 5;
/** Routers forget an idle UDP flow after 30 s at the earliest. */
const remoteKeepaliveSeconds = 20;
const groupCount = 5;
export const slots: readonly KeySlot[] = [0, 1];
/** Fields of a peer's line in the output of `wg show all dump`. */
const handshakeField = 5;
const keepaliveField = 8;

export function tunnelName(slot: KeySlot): string {
  return `shwg${slot}`;
}

/** Encodes keys as nodes announce them: `0:KEY,1:KEY`. The key to send to comes first. */
export function encodePublicKeys(keys: PublicKeys): string {
  return keys.map(({ slot, key }) => `${slot}:${key}`).join(',');
}

/** Parses the keys in a peer's announcement, and skips invalid entries. */
export function decodePublicKeys(announcement: string): PublicKeys {
  return announcement.split(',').flatMap((part) => {
    const [, slot, key] = keyPattern.exec(part) ?? [];
    return key === undefined ? [] : [{ slot: slot === '1' ? 1 : 0, key } as const];
  });
}

/** Derives a key's address inside the tunnels, which consists of our prefix and 75 bits of the key. */
export function tunnelAddress(key: string): string {
  const bytes = Buffer.from(key, 'base64');
  // Set the highest bit of each group to avoid leading zeros, because tools omit them when they print the address.
  const groups = Array.from(
    { length: groupCount },
    (_, index) => (bytes.readUInt16BE(index * 2) | 0x8000) >>> 0,
  );
  return `${prefix}:${groups.map((group) => group.toString(16)).join(':')}`;
}

/** Returns the tunnels that `desired` needs on a node with `keys`. There are none while no network is encrypted. */
export function planTunnels(desired: DesiredDataPlane, keys: PublicKeys): Tunnels {
  const encrypted = desired.networks.filter(({ isEncrypted }) => isEncrypted);
  if (encrypted.length === 0) return new Map();
  const peers = encrypted
    .flatMap((network) => network.peers)
    .flatMap(({ underlay, wireguardPublicKey, isRemote = false }) =>
      decodePublicKeys(wireguardPublicKey).map(({ slot, key }, at, { length }) => ({
        key,
        endpoint: joinHostPort(underlay, wireguardPorts[slot]),
        address: tunnelAddress(key),
        isNew: at === 0 && length > 1,
        isRemote,
      })),
    );
  return new Map(
    keys.map((own, at) => [
      tunnelName(own.slot),
      {
        name: tunnelName(own.slot),
        port: wireguardPorts[own.slot],
        publicKey: own.key,
        address: tunnelAddress(own.key),
        mtu: Math.max(tunnelMtu, ...encrypted.map(({ mtu }) => mtu + vxlanBytes)),
        isSentFrom: at === 0,
        peers: new Map(
          peers.map(({ key, endpoint, address, isNew, isRemote }) => {
            // Only one side starts a handshake, because two simultaneous handshakes both fail and are retried only after five
            // seconds.
            const startsHandshake = isNew && !(own.startsHandshake === true && own.key > key);
            const usualSeconds = isRemote ? remoteKeepaliveSeconds : 0;
            const keepaliveSeconds = startsHandshake ? handshakeRetrySeconds : usualSeconds;
            return [key, { endpoint, address, keepaliveSeconds, isRemote }];
          }),
        ),
      },
    ]),
  );
}

/** The operations that create or change tunnels; they run before vxlan interfaces are bound to them. */
export function tunnelOperations(
  actual: Tunnels,
  desired: Tunnels,
  given?: GivenEndpoints,
): TunnelOperation[] {
  return [...desired.values()].flatMap((tunnel): TunnelOperation[] => {
    const [before, last, peers] = [actual.get(tunnel.name), given?.get(tunnel.name), [...tunnel.peers]];
    const hasMoved = (key: string, endpoint: string) => (last?.get(key)?.endpoint ?? endpoint) !== endpoint;
    // A new process configures each tunnel once, so that it notices later changes of endpoints.
    const isCurrent = last
      ? !peers.some(([key, { endpoint }]) => hasMoved(key, endpoint))
      : given === undefined;
    if (before !== undefined && isCurrent && isSame(before, tunnel)) return [];
    const replaces = before !== undefined && before.publicKey !== tunnel.publicKey;
    const kept = peers.filter(([key, { endpoint, isRemote }]) => {
      const present = isRemote && !replaces && before?.peers.get(key)?.endpoint;
      // The peer's packets may have arrived from its new address before the managers reported that address.
      return (
        present && (!hasMoved(key, endpoint) || splitHostPort(present).host === splitHostPort(endpoint).host)
      );
    });
    const learned = new Set(kept.map(([key]) => key));
    return [{ kind: 'tunnel', tunnel, isNew: before === undefined, replaces, learned }];
  });
}

/** Peers' endpoints are not compared, because WireGuard updates them from received packets. */
function isSame(a: Tunnel, b: Tunnel): boolean {
  return (
    a.publicKey === b.publicKey &&
    a.port === b.port &&
    a.address === b.address &&
    a.mtu === b.mtu &&
    a.isSentFrom === b.isSentFrom &&
    a.peers.size === b.peers.size &&
    [...b.peers].every(([key, peer]) => {
      const before = a.peers.get(key);
      return (
        before?.address === peer.address &&
        before.keepaliveSeconds === peer.keepaliveSeconds &&
        before.endpoint !== ''
      );
    })
  );
}

/** Parses the output of `wg show all dump`, and skips its private keys. `addresses` maps interface names to their addresses. */
export function parseTunnels(dump: string, addresses: ReadonlyMap<string, GivenAddress>): Tunnels {
  const tunnels = new Map<string, Tunnel>();
  const names = new Set(slots.map(tunnelName));
  for (const line of dump.split('\n')) {
    const fields = line.split('\t');
    const [name = ''] = fields;
    if (!names.has(name)) continue;
    if (fields.length === 5) {
      const [, , publicKey = '', port] = fields;
      tunnels.set(name, {
        name,
        publicKey,
        port: Number(port),
        address: addresses.get(name)?.address ?? '',
        mtu: addresses.get(name)?.mtu ?? 0,
        isSentFrom: addresses.get(name)?.metric === sentFromMetric,
        peers: new Map(),
      });
      continue;
    }
    const tunnel = tunnels.get(name);
    const [, key = '', , endpoint = '', allowed = ''] = fields;
    if (tunnel === undefined) continue;
    const peer = {
      endpoint: endpoint === '(none)' ? '' : endpoint,
      address: allowed.replace(/\/128$/, ''),
      keepaliveSeconds: Number(fields[keepaliveField]) || 0,
    };
    tunnels.set(name, { ...tunnel, peers: new Map([...tunnel.peers, [key, peer]]) });
  }
  return tunnels;
}

export interface Handshakes {
  /** The numbers of peer keys with and without a completed handshake. */
  readonly count: number;
  readonly missing: number;
  /** The time of the latest handshake in ms since the epoch; 0 for never. */
  readonly lastMs: number;
}

export function parseHandshakes(dump: string, slot: KeySlot): Handshakes {
  const peers = dump
    .split('\n')
    .map((line) => line.split('\t'))
    .filter((fields) => fields[0] === tunnelName(slot) && fields.length > keepaliveField);
  const times = peers.map((fields) => Number(fields[handshakeField]) * 1_000);
  const count = times.filter((timeMs) => timeMs > 0).length;
  return { count, missing: times.length - count, lastMs: Math.max(0, ...times) };
}

/** Returns the `ip` commands that configure a tunnel's interface. Adding the address also adds the route to all peers. */
export function interfaceCommands({ name, address, mtu, isSentFrom }: Tunnel): string[] {
  const metric = isSentFrom ? sentFromMetric : otherMetric;
  return [
    `link set ${name} mtu ${mtu} up`,
    `address replace ${address}/${prefixLength} dev ${name} metric ${metric}`,
  ];
}

/** A tunnel's configuration for `wg syncconf`, with its private key. */
export function formatTunnelConfig(
  tunnel: Tunnel,
  privateKey: string,
  learned?: ReadonlySet<string>,
): string {
  const peers = [...tunnel.peers].map(
    ([key, { endpoint, address, keepaliveSeconds }]) =>
      `[Peer]\nPublicKey = ${key}\n${learned?.has(key) ? '' : `Endpoint = ${endpoint}\n`}AllowedIPs = ${address}/128\nPersistentKeepalive = ${keepaliveSeconds || 'off'}\n`,
  );
  return `[Interface]\nPrivateKey = ${privateKey}\nListenPort = ${tunnel.port}\n${peers.join('')}`;
}

export function describeTunnelOperation({ tunnel, isNew, replaces }: TunnelOperation): string[] {
  return [
    `wg ${isNew ? 'make' : replaces ? 'replace' : 'set'} ${tunnel.name} address ${tunnel.address} port ${tunnel.port}`,
    ...[...tunnel.peers].map(
      ([key, { endpoint, address }]) =>
        `wg set ${tunnel.name} peer ${key} endpoint ${endpoint} address ${address}`,
    ),
  ];
}
