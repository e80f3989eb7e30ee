/** Writes DRBD's settings and the variables of drbd.sh, sets the time limits of its steps, and reads DRBD's state. Pure. */
import { createHash } from 'node:crypto';
import { join } from 'node:path';
import type { NodeId } from '../../../proto/objects/ids.ts';
import {
  mirrorDialedPort,
  mirrorListeningPort,
  mirrorTunnel,
  mirrorTunnelPort,
} from '../../../proto/options/ports.ts';
import { backoffMs } from '../../../proto/runtime/backoff.ts';
import { joinHostPort } from '../../../proto/syntax/host-port.ts';
import { bytesPerInode, mirrorSpareBytes } from '../../../proto/volumes/mirror-requests.ts';
import {
  type DeviceState,
  type DeviceStep,
  type DiskState,
  type MirrorEntry,
  stopGraceMs,
} from './devices.ts';

export type ScriptStep = DeviceStep | 'look' | 'kill' | 'check-reservation';

export const drbdMajor = 147;
/** The name of a file in the directory that the engine's mount of a mirror covers. */
export const bareDirectoryNotice = 'THE-REPLICATED-VOLUME-IS-NOT-MOUNTED-HERE';
/** The prefix of addresses inside the tunnel. It lies in fd00::/8, the range for locally assigned addresses. */
const prefix = 'fd73:686f:616d';
/** Minors are taken from this number on, far from those that administrators choose. */
const firstMinor = 100_000;
const minors = 900_000;
/** The metadata needs one bit for 4 KiB of data, besides its header and activity log. Its sparse file never has to grow for volumes below 16 TiB. */
const metadata = { dataBytesPerByte: 8 * 4096, headerBytes: 2 ** 20, fileBytes: 512 * 2 ** 20 };

/**
 * A frozen primary's containers lose their network after this time. By then, a primary that has lost only its secondary usually continues, and the
 * program on a new primary has not yet accepted a write.
 */
const frozenSeconds = 3;

/** DRBD's options for a copy that catches up. */
const diskTuning = {
  // The rate at the start, from which DRBD adjusts it.
  'resync-rate': '50M',
  // DRBD plans one second ahead, which is many round trips in a LAN.
  'c-plan-ahead': 10,
  // This much data is in flight, and each of the application's writes waits behind it: 0.1 s at 100 Mbit/s.
  'c-fill-target': '1M',
  // Catching up yields to a busy application only down to this rate, so that the volume is protected again in a known time.
  'c-min-rate': '20M',
  // The limit leaves room on a link of 10 Gbit/s.
  'c-max-rate': '400M',
};

/** DRBD's options for the connection. Writes wait until a lost peer is noticed, so these times are short. */
const netTuning = {
  // An idle peer is asked every 2 s.
  'ping-int': 2,
  // The peer has 1.5 s to answer a ping or a write. DRBD requires that `timeout` is shorter than `ping-int` and `connect-int`.
  'ping-timeout': 15,
  timeout: 15,
  // A connection is tried every 2 s, because the two nodes don't get their permission at the same time.
  'connect-int': 2,
  // A peer that answers pings may take 20 times `timeout` for a write, so that a slow disk doesn't count as lost.
  'ko-count': 20,
  // These pages (31 MiB) for received data must hold more than `c-fill-target`.
  'max-buffers': 8000,
};

/** Most steps take less than a second, so this limit is not reached on a host that is only busy. */
const quickLimitMs = 30_000;
/** These steps format, allocate, replay a journal or write a cache, which takes longer for a large volume. */
const slowSteps: ReadonlySet<ScriptStep> = new Set([
  'create',
  'attach',
  'mount',
  'unmount',
  'grow-file',
  'grow-device',
  'grow-file-system',
  'delete',
]);
const slowLimit = { baseMs: 120_000, perGibibyteMs: 1_000 };
const longestLimitMs = 24 * 3_600_000;

/** The limit doubles after each timeout, so that a step that is only slow ends in a later attempt. */
export function timeLimitMs(step: ScriptStep, bytes: number, timeouts: number): number {
  const slowLimitMs = slowLimit.baseMs + Math.floor(bytes / 2 ** 30) * slowLimit.perGibibyteMs;
  return backoffMs(timeouts, slowSteps.has(step) ? slowLimitMs : quickLimitMs, longestLimitMs);
}

function digestOf(text: string): Buffer {
  return createHash('sha256').update(text).digest();
}

export function minorOf({ id }: MirrorEntry): number {
  return firstMinor + (digestOf(id).readUInt32BE() % minors);
}

export function resourceOf({ id }: MirrorEntry): string {
  return `shoal-${id}`;
}

/** Returns the mirror that a line of `drbdsetup events2` is about. */
export function mirrorIdIn(event: string): string | undefined {
  return / name:shoal-(\S+)/.exec(event)?.[1];
}

/** Each node has a range of addresses in the tunnel, and one address in it for each pair. So all pairs use the same ports. */
function addressOf(nodeId: string, pairId?: string): string {
  const groups = (text: string, count: number) =>
    digestOf(text)
      .toString('hex', 0, 2 * count)
      .match(/.{4}/g)!;
  return [prefix, ...groups(nodeId, 2), ...(pairId ? groups(pairId, 3) : ['0', '0', '0'])].join(':');
}

/**
 * Returns the resource's configuration without its devices. `_this_host` matches any host name, also when the kernel calls drbdadm after a rename.
 *
 * The kernel freezes a primary that loses its peer, and asks the handler whether that peer is outdated. The handler says so only while the file
 * `alone` exists. The shared secret protects nothing from strangers, which the tunnel does. It keeps a mirror from meeting a peer of another term.
 */
function settingsOf({ pair, folder, id }: MirrorEntry, self: NodeId, peer = 'none'): string {
  const options = (values: object) => Object.entries(values).map(([name, value]) => `${name} ${value};`);
  return `  disk { fencing resource-and-stonith; on-io-error detach; ${options(diskTuning).join(' ')} }
  net {
    protocol C; ${options(netTuning).join(' ')}
    verify-alg crc32c; cram-hmac-alg sha256; shared-secret "${pair?.ID}-${pair?.Link?.Term}";
  }
  handlers { fence-peer "test -e '${folder}/alone' && exit 4; exit 1"; }
  on "_this_host" { address ipv6 [${addressOf(self, pair?.ID ?? id)}]:${mirrorListeningPort}; }
  on "peer.invalid" { address ipv6 [${addressOf(peer, pair?.ID ?? id)}]:${mirrorDialedPort}; }`;
}

/** Returns the variables of drbd.sh that are the same for all mirrors. */
export function variablesOfHost(root: string): Record<string, string> {
  return {
    LC_ALL: 'C',
    LOCKS: join(root, 'run/shoal-mirrors'),
    PROC_DRBD: join(root, 'proc/drbd'),
    MAJOR: String(drbdMajor),
    SPARE_BYTES: String(mirrorSpareBytes),
    BYTES_PER_INODE: String(bytesPerInode),
    META_BYTES: String(metadata.fileBytes),
    TUNNEL: mirrorTunnel,
    TUNNEL_PORT: String(mirrorTunnelPort),
    DIALED_PORT: String(mirrorDialedPort),
    LISTENING_PORT: String(mirrorListeningPort),
    PREFIX: prefix,
    NOTICE: bareDirectoryNotice,
    FROZEN_SECONDS: String(frozenSeconds),
    GRACE_SECONDS: String(stopGraceMs / 1000),
  };
}

/** Returns the variables by which drbd.sh finds a mirror in the kernel. */
export function namesOfMirror(entry: MirrorEntry): Record<string, string> {
  return { NAME: entry.name, RESOURCE: resourceOf(entry), MINOR: String(minorOf(entry)) };
}

/** Returns the variables of drbd.sh for a mirror. */
export function variablesOfMirror(entry: MirrorEntry, self: NodeId): Record<string, string> {
  const { pair, folder, bytes, owner, toCreate } = entry;
  const peer = pair?.Link?.Ends.find(({ NodeID }) => NodeID !== self);
  return {
    ...namesOfMirror(entry),
    FOLDER: folder,
    DEVICE: `/dev/drbd${minorOf(entry)}`,
    WRITE_CACHE: `/sys/block/drbd${minorOf(entry)}/queue/write_cache`,
    SETTINGS: settingsOf(entry, self, peer?.NodeID),
    BYTES: String(bytes),
    USED_META_BYTES: String(Math.floor(bytes / metadata.dataBytesPerByte) + metadata.headerBytes),
    OWNER: owner,
    FORMAT: toCreate === 'formatted' ? 'yes' : '',
    // A mirror without a pair is new, or a user has chosen it.
    FORCE: pair ? '' : 'yes',
    // The new space is zeroed on both nodes, so connected mirrors need not copy it.
    RESIZE: !pair || pair.State === 'outdated' ? '--assume-peer-has-space' : '--assume-clean',
    // DRBD heeds this only if both mirrors have changed. The secondary's changes were then never acknowledged.
    DISCARD: pair?.Secondary === self ? 'yes' : '',
    ADDRESS: addressOf(self, pair?.ID ?? entry.id),
    ...(peer && {
      PEER_KEY: peer.Key,
      PEER_RANGE: addressOf(peer.NodeID),
      ENDPOINT: joinHostPort(peer.Address, mirrorTunnelPort),
    }),
  };
}

export function reservationWarning(fileSystem: string): string {
  const risk = `its space is not reserved, because ${fileSystem} needs new space for each overwrite. The copy fails when that disk is full`;
  // On btrfs, new files get an attribute that prevents this. It can't be added to a file that has data.
  const remedy =
    fileSystem === 'btrfs'
      ? 'convert the volume to one copy and back to two, which creates files that btrfs overwrites in place'
      : "keep space free there, or put Docker's data on ext4 or XFS";
  return `${risk}: ${remedy}`;
}

const diskStates: Readonly<Record<string, DiskState>> = {
  UpToDate: 'up-to-date',
  Consistent: 'consistent',
  Outdated: 'consistent',
  Inconsistent: 'inconsistent',
};

/** Parses the output of `drbdsetup events2 --now --statistics RESOURCE`. Returns undefined when it lists no resource. */
export function parseDevice(
  events: string,
): Omit<DeviceState, 'bytes' | 'isMounted' | 'key' | 'tick'> | undefined {
  const field = (object: string, name: string) =>
    new RegExp(`^exists ${object} (?:.* )?${name}:(\\S+)`, 'm').exec(events)?.[1] ?? '';
  if (!field('resource', 'name')) return undefined;
  const [connection, replication] = [field('connection', 'connection'), field('peer-device', 'replication')];
  const syncs = {
    SyncSource: 'source',
    PausedSyncS: 'source',
    SyncTarget: 'target',
    PausedSyncT: 'target',
  } as const;
  // A verification changes no data.
  const isVerifying = ['VerifyS', 'VerifyT'].includes(replication);
  const isEstablished = replication === 'Established' || isVerifying;
  const other = ['', 'StandAlone'].includes(connection)
    ? 'off'
    : isEstablished
      ? 'established'
      : 'connecting';
  return {
    isPrimary: field('resource', 'role') === 'Primary',
    isFrozen: !['', 'no'].includes(field('resource', 'suspended')),
    disk: diskStates[field('device', 'disk')] ?? 'none',
    link: syncs[replication as keyof typeof syncs] ?? other,
    peerDisk: diskStates[field('peer-device', 'peer-disk')] ?? 'none',
    isPeerPrimary: field('connection', 'role') === 'Primary',
    unsyncedBytes: 1024 * Number(field('peer-device', 'out-of-sync')),
    isVerifying,
  };
}
