/** Writes DRBD's configuration and the scripts of the steps, and reads DRBD's state. Pure. */
import { createHash } from 'node:crypto';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { mirrorTunnelPort, mirrorTunnel as tunnel } from '../../../proto/options/ports.ts';
import { joinHostPort } from '../../../proto/syntax/host-port.ts';
import type { DeviceState, DeviceStep, DiskState, MirrorEntry } from './devices.ts';

/** The prefix of addresses inside the tunnel. It lies in fd00::/8, the range for locally assigned addresses. */
const prefix = 'fd73:686f:616d';
/** Peers connect to one port, which a rule redirects to the other. firewalld accepts redirected connections, so it needs no rule. */
const [dialedPort, listeningPort] = [24377, 24378];
/** Minors are taken from this number on, far from those that administrators choose. */
const firstMinor = 100_000;
const minors = 900_000;
/** The space that stays free on the host's disk, for the engine and the Raft log. */
const spareBytes = 256 * 2 ** 20;

function digestOf(text: string): Buffer {
  return createHash('sha256').update(text).digest();
}

export function minorOf({ id }: MirrorEntry): number {
  return firstMinor + (digestOf(id).readUInt32BE() % minors);
}

export function resourceOf({ id }: MirrorEntry): string {
  return `shoal-${id}`;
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
 * Returns the resource's configuration for the host `hostname`, with its files on the loop devices `loops`.
 *
 * The kernel freezes a primary that loses its peer, and asks the handler whether that peer is outdated. The handler says so only while the file
 * `alone` exists. The shared secret protects nothing from strangers, which the tunnel does. It keeps a mirror from meeting a peer of another term.
 */
export function configOf(
  entry: MirrorEntry,
  self: NodeId,
  hostname: string,
  loops: readonly string[],
): string {
  const { pair, folder, id } = entry;
  const peer = pair?.Link?.Ends.find(({ NodeID }) => NodeID !== self)?.NodeID ?? 'none';
  return `global { usage-count no; disable-ip-verification; }
resource ${resourceOf(entry)} {
  device minor ${minorOf(entry)};
  disk ${loops[0]};
  meta-disk ${loops[1]};
  disk {
    fencing resource-and-stonith; on-io-error detach;
    resync-rate 50M; c-plan-ahead 10; c-fill-target 8M; c-min-rate 20M; c-max-rate 400M;
  }
  net {
    protocol C; ping-int 2; ping-timeout 15; timeout 15; connect-int 2; ko-count 20; max-buffers 8000;
    verify-alg crc32c; cram-hmac-alg sha256; shared-secret "${pair?.ID}-${pair?.Link?.Term}";
  }
  handlers { fence-peer "test -e '${folder}/alone' && exit 4; exit 1"; }
  on "${hostname}" { address ipv6 [${addressOf(self, pair?.ID ?? id)}]:${listeningPort}; }
  on "peer.invalid" { address ipv6 [${addressOf(peer, pair?.ID ?? id)}]:${dialedPort}; }
}
`;
}

/** Reserves the space first, so that a failure leaves the file as it was. The metadata needs one bit for 4 KiB. */
const reserve = `
  touch data meta
  lacking=$((BYTES - $(stat -c '%b * %B' data) + ${spareBytes})); free=$(($(stat -f -c '%a * %S' .)))
  [ $lacking -le $free ] || fail "the disk of $PWD has $((free >> 20)) MiB free, and $((lacking >> 20)) MiB are needed: free some space"
  fallocate -n -l $BYTES data; fallocate -n -l $((BYTES / 32768 + 1048576)) meta
  truncate -s '>'$BYTES data; truncate -s 512M meta; sync data meta . ..`;

/** Prints the loop devices of the data and the metadata. Without discards, fstrim can't give the reserved space back. */
export const loopScript = `
  for file in data meta; do
    loop=$(losetup -n -O NAME -j $file | head -1)
    if [ -z "$loop" ]; then
      loop=$(losetup -f --show $file); losetup --direct-io=on $loop 2>/dev/null || true
      echo 0 >/sys/block/\${loop#/dev/}/queue/discard_max_bytes || true
    fi
    echo $loop
  done`;

export const moduleScript = `
  [ -e /proc/drbd ] || modprobe drbd 2>/dev/null ||
    fail 'the kernel has no DRBD. On Ubuntu, install linux-modules-extra-'"$(uname -r)"'; on Debian, install linux-image-amd64 instead of the cloud kernel'
  grep -q '^version: 8.4' /proc/drbd || fail 'the kernel has another DRBD than 8.4, which is part of Linux: unload it, or use another node'`;

/** The private key exists only in the kernel. Both nodes send keepalives from the port that they send to, which stateful firewalls accept as replies. */
const tunnelScript = `
  (flock 9
  [ -e /sys/class/net/${tunnel} ] || ip link add ${tunnel} type wireguard || fail 'the kernel has no WireGuard, which encrypts the replication'
  [ "$(wg show ${tunnel} public-key)" != '(none)' ] || wg genkey | wg set ${tunnel} listen-port ${mirrorTunnelPort} private-key /dev/stdin
  ip link set ${tunnel} up) 9<..`;

const firewallRule = `INPUT -i ${tunnel} -p tcp --dport ${listeningPort} -j ACCEPT`;

/** The rules are added again for each connection, because a restart of the host's firewall may have removed them. */
const connectScript = `
  rm -f alone
  (flock 9
  nft -f - <<END
table ip6 shoal_mirrors
delete table ip6 shoal_mirrors
table ip6 shoal_mirrors {
  chain shoal_guard { type filter hook prerouting priority -300; ip6 daddr ${prefix}::/48 iifname != "${tunnel}" drop; }
  chain shoal_redirect { type nat hook prerouting priority -110; iifname "${tunnel}" tcp dport ${dialedPort} dnat to :${listeningPort}; }
}
END
  ip6tables -w -C ${firewallRule} 2>/dev/null || ip6tables -w -I ${firewallRule} || true
  ip address replace $ADDRESS/48 dev ${tunnel} nodad preferred_lft 0
  wg set ${tunnel} peer $PEER_KEY endpoint $ENDPOINT allowed-ips $PEER_RANGE/80 persistent-keepalive 10
  for key in $(wg show ${tunnel} allowed-ips | sed -n 's/\\s(none)$//p'); do wg set ${tunnel} peer $key remove; done) 9<..
  adm connect $DISCARD`;

/** The scripts run in the mirror's folder. */
const scripts: Readonly<Record<DeviceStep, string>> = {
  create: `rm -f data meta; ${reserve}
    [ -z "$FORMAT" ] || mkfs.ext4 -q -F -m 0 -b 4096 -i 8192 -E nodiscard data
    drbdmeta --force $MINOR v08 meta flex-external create-md >/dev/null; ${reserve}`,
  attach: `${tunnelScript}; adm new-resource; drbdadm -c config new-minor $RESOURCE/0; adm attach`,
  connect: connectScript,
  // DRBD doesn't wait until its peer has flushed a write, so the peer flushes before it says that it has all writes.
  disconnect: 'adm disconnect --force; sync data',
  promote: 'adm primary',
  'promote-alone': 'touch alone; adm primary $FORCE; rm alone',
  resume: 'adm resume-io',
  mount: `mkdir -p mount; mount -t ext4 -o noatime $DEVICE mount
    [ -d mount/_data ] || { mkdir -m 755 mount/_data; chown $OWNER mount/_data; sync -f mount; }`,
  // Removing the mount point also unmounts it in containers that mount a directory above it.
  unmount: `for try in 1 2 3 4 5 6 7 8 9 10; do grep -q " 147:$MINOR /_data" /proc/self/mountinfo || break; sleep 0.2; done
    umount -A $DEVICE; rmdir mount`,
  abort: 'drbdsetup disconnect --force $RESOURCE 2>/dev/null || true; adm detach --force; adm resume-io',
  demote: 'rmdir mount 2>/dev/null || true; adm secondary',
  // A graceful disconnect would let the primary continue without the managers.
  down: `adm disconnect --force 2>/dev/null || true; drbdsetup down $RESOURCE
    for file in data meta; do losetup -n -O NAME -j $file | xargs -r losetup -d; done`,
  'grow-file': `${reserve}; losetup -c $(losetup -n -O NAME -j data)`,
  'grow-device': 'adm resize $RESIZE',
  'grow-file-system': 'resize2fs $DEVICE',
  delete: `for file in data meta; do losetup -n -O NAME -j $file | xargs -r losetup -d; done
    rm -f data meta config alone /var/lib/drbd/drbd-minor-$MINOR.*; rmdir mount 2>/dev/null || true
    ip address del $ADDRESS/48 dev ${tunnel} 2>/dev/null || true
    cd ..; rmdir "$OLDPWD"; rmdir "$PWD" 2>/dev/null || exit 0
    set +e; ip link del ${tunnel}; nft delete table ip6 shoal_mirrors; ip6tables -w -D ${firewallRule}; exit 0`,
};

/** Defines what all scripts use. */
export const scriptHead = `
  fail() { echo "$1" >&2; exit 1; }
  adm() { verb=$1; shift; drbdadm -c "$FOLDER/config" -- "$@" $verb $RESOURCE; }
  mkdir -p -m 700 "$FOLDER"; cd "$FOLDER"`;

export function scriptOf(step: DeviceStep): string {
  return scripts[step];
}

export function environmentOf(entry: MirrorEntry, self: NodeId): Record<string, string> {
  const { pair, folder, bytes, owner, toCreate } = entry;
  const peer = pair?.Link?.Ends.find(({ NodeID }) => NodeID !== self);
  return {
    LC_ALL: 'C',
    FOLDER: folder,
    RESOURCE: resourceOf(entry),
    MINOR: String(minorOf(entry)),
    DEVICE: `/dev/drbd${minorOf(entry)}`,
    BYTES: String(bytes),
    OWNER: owner,
    FORMAT: toCreate === 'formatted' ? 'yes' : '',
    // A mirror without a pair is new, or a user has chosen it.
    FORCE: pair ? '' : '--force',
    // The new space is zeroed on both nodes, so connected mirrors need not copy it.
    RESIZE: !pair || pair.State === 'outdated' ? '--assume-peer-has-space' : '--assume-clean',
    // DRBD heeds this only if both mirrors have changed. The secondary's changes were then never acknowledged.
    DISCARD: pair?.Secondary === self ? '--discard-my-data' : '',
    ADDRESS: addressOf(self, pair?.ID ?? entry.id),
    ...(peer && {
      PEER_KEY: peer.Key,
      PEER_RANGE: addressOf(peer.NodeID),
      ENDPOINT: joinHostPort(peer.Address, mirrorTunnelPort),
    }),
  };
}

const diskStates: Readonly<Record<string, DiskState>> = {
  UpToDate: 'up-to-date',
  Consistent: 'consistent',
  Outdated: 'consistent',
  Inconsistent: 'inconsistent',
};

/** Parses the output of `drbdsetup events2 --now --statistics RESOURCE`. Returns undefined when it lists no resource. */
export function parseDevice(events: string): Omit<DeviceState, 'bytes' | 'isMounted' | 'key'> | undefined {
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
  const isEstablished = ['Established', 'VerifyS', 'VerifyT'].includes(replication);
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
    unsyncedBytes: 1024 * Number(field('peer-device', 'out-of-sync')),
  };
}
