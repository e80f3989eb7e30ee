/**
 * Bounds the memory that visitors cost a node. Pure. In: the node's size, and what HAProxy's workers and sockets use. Out: HAProxy's settings, and the
 * limits beyond which it answers 503.
 *
 * A download fills its buffers within milliseconds, and shoald measures only once a second. So HAProxy itself counts the downloads in progress at their
 * highest cost, and shoald keeps moving the limit for that sum by what is really free.
 */
import { files, type HostSettings } from './haproxy-files.ts';

const KiB = 1024;
const MiB = 1024 * KiB;

/** The data that may wait in the kernel for a slow visitor. Data that is on its way doesn't count, so this doesn't limit the speed. */
export const unsentBytes = 16 * KiB;
const pipeBytes = 16 * KiB;
/** The kernel doubles this buffer. Its default grows to about 400 KiB for each slow download. */
const fromTaskBytes = 12 * KiB;
/** At this round trip, the small buffer would limit a download to less than 10 MB/s. */
const distantMs = 2;
/** A smaller response fits into the kernel's buffers. */
const leastDownloadBytes = 32 * KiB;

/** The shares of the bound at which each kind is refused. Large files go first, so that pages and new visitors are still answered. */
const refusedAt = { files: 0.9, responses: 0.95 };
const leastShare = 1 / 8;
/** The kernel counts the code of running programs as available. */
const spareBytes = 96 * MiB;
/** The limits never fall below these values, because they stay in force while shoald is away. */
const leastLimits = { downloadsKiB: 4_000, connections: 50 };

/** A quarter leaves room for 2,000 downloads over plain HTTP on a node with 1 GB. */
export function boundOf(nodeBytes: number): number {
  return Math.floor(nodeBytes / 4);
}

/**
 * On a full node, visitors get only what is free, so that they never cost a task. They keep a share of the bound, because a task that leaks must not
 * take the routes of all services down.
 */
export function boundNow(boundBytes: number, usedBytes: number, availableBytes: number): number {
  return Math.min(boundBytes, Math.max(boundBytes * leastShare, usedBytes + availableBytes - spareBytes));
}

/** The most that a download costs, as measured. HAProxy 2.9 and newer often keep a buffer beside the pipe. */
function downloadKiB({ version, hasDistantTasks }: HostSettings) {
  const fromTask = hasDistantTasks ? 400 : 0;
  return { piped: fromTask + (version < 209 ? 100 : 160), buffered: fromTask + 400 };
}

export function memorySettings({ boundBytes, hasDistantTasks }: HostSettings): string {
  // A connection takes 2.5 files on average, and about 25 KiB while it is idle. The lower end leaves room for the checks of many servers.
  const openFiles = Math.min(Math.max(Math.round(boundBytes / (10 * KiB)), 20_000), 100_000);
  return `  # HAProxy derives its number of connections from this limit, or from the host's if that is lower.
  fd-hard-limit ${openFiles}
  tune.pipesize ${pipeBytes}
${hasDistantTasks ? '' : `  tune.rcvbuf.server ${fromTaskBytes}`}`;
}

export const downloadsTable = `backend downloads from internal
  stick-table type string len 16 size 10 store conn_cur`;

/** Returns the frontend's rules. `refusal` is the response. Only a GET's response is replaced, because a client may repeat that request. */
export function memoryRules(host: HostSettings, refusal: string): string {
  const limit = `map_str_int(${host.folder}/${files.memoryLimits})`;
  const cost = downloadKiB(host);
  const length = 'res.hdr_val(content-length)';
  return `  http-request set-var(txn.limit) str(connections),${limit}
  acl is_crowded fe_conn,sub(txn.limit) gt 0
  http-request set-var(txn.reason) str(memory) if { var(txn.limit) -m found } is_crowded
  http-request deny ${refusal} if { var(txn.reason) -m found }
  http-response allow if { ${length} lt ${leastDownloadBytes} } || !{ method GET } || !{ status 200 206 } || is_relayed || { var(txn.stream) -m found }
  http-response track-sc1 str(piped) table downloads if { ${length} -m found } !{ ssl_fc } !{ res.comp }
  http-response track-sc1 str(buffered) table downloads
  http-response set-var(txn.piped) str(piped),table_conn_cur(downloads),mul(${cost.piped})
  http-response set-var(txn.limit) str(responses),${limit}
  http-response set-var(txn.limit) str(files),${limit} if { ${length} ge ${MiB} }
  http-response set-var(txn.reason) str(memory) if { str(buffered),table_conn_cur(downloads),mul(${cost.buffered}),add(txn.piped),sub(txn.limit) gt 0 }
  http-response deny ${refusal} if { var(txn.reason) -m found }`;
}

export interface Load {
  /** What all workers and their sockets use. */
  readonly usedBytes: number;
  /** The current worker's connections. */
  readonly connections: number;
  /** The current worker's response to `show table downloads`. */
  readonly downloads: string;
}

export const noLoad: Load = { usedBytes: 0, connections: 0, downloads: '' };

/** The sum that memoryRules compares with its limits. */
function countedKiB(host: HostSettings, { downloads }: Load): number {
  const countOf = (key: string) => Number(RegExp(`key=${key} .*conn_cur=(\\d+)`).exec(downloads)?.[1] ?? 0);
  const cost = downloadKiB(host);
  return countOf('piped') * cost.piped + countOf('buffered') * cost.buffered;
}

/** Returns the entries of the map that memoryRules reads. `before` is the load at the last look. */
export function memoryLimits(host: HostSettings, load: Load, before = noLoad): Map<string, string> {
  const { usedBytes, connections } = load;
  // Downloads that have begun since the last look may not have filled their buffers yet.
  const addedBytes = (countedKiB(host, load) - countedKiB(host, before)) * KiB;
  const expectedBytes = Math.max(usedBytes, before.usedBytes + addedBytes);
  const limits = new Map<string, string>();
  for (const [kind, share] of Object.entries(refusedAt)) {
    const freeKiB = Math.floor((share * host.boundBytes - expectedBytes) / KiB);
    limits.set(kind, String(Math.max(countedKiB(host, load) + freeKiB, leastLimits.downloadsKiB)));
  }
  // Uploads and websockets can fill the memory too.
  if (usedBytes > host.boundBytes) {
    const fitting = Math.floor((connections * host.boundBytes) / usedBytes);
    limits.set('connections', String(Math.max(fitting, leastLimits.connections)));
  }
  return limits;
}

/** Reads a number of `show info`. */
export function infoNumber(info: string, name: string): number {
  return Number(RegExp(`^${name}: (\\d+)`, 'm').exec(info)?.[1] ?? 0);
}

/**
 * Returns what a worker uses for its connections. Its resident memory includes its configuration, and stays high after the visitors have left. So that
 * counts only as far as the worker's buffers and TLS sessions can explain it. `info` is empty for an old worker that doesn't answer.
 */
export function workerBytes(info: string, residentBytes: number): number {
  if (info === '') return residentBytes;
  const atMost = 2 * infoNumber(info, 'PoolUsed_MB') * MiB + 64 * KiB * infoNumber(info, 'CurrSslConns');
  return Math.min(residentBytes, atMost) + infoNumber(info, 'PipesUsed') * pipeBytes;
}

export interface SocketUse {
  readonly count: number;
  readonly bytes: number;
  readonly hasDistantTask: boolean;
}

/** Reads `ss -HOtnmi`, and sums up the sockets at HAProxy's ports and to the tasks' ADDRESS:PORT. */
export function parseSocketUse(
  listing: string,
  ports: readonly number[],
  servers: ReadonlySet<string>,
): SocketUse {
  const row = /:(\d+) +(\S+)\s+skmem:\(r(\d+),.*?,f(\d+),w(\d+)(.*)/g;
  let count = 0;
  let bytes = 0;
  const nearServers = new Set<string>();
  const busyServers = new Set<string>();
  for (const [, port, peer = '', received, reserved, queued, details = ''] of listing.matchAll(row)) {
    const server = peer.replace(/[[\]]/g, '');
    if (!ports.includes(Number(port)) && !servers.has(server)) continue;
    count++;
    bytes += Number(received) + Number(reserved) + Number(queued);
    if (!servers.has(server)) continue;
    if (Number(/ minrtt:([\d.]+)/.exec(details)?.[1] ?? 0) < distantMs) nearServers.add(server);
    if (Number(/ bytes_received:(\d+)/.exec(details)?.[1] ?? 0) >= MiB) busyServers.add(server);
  }
  return { count, bytes, hasDistantTask: !busyServers.isSubsetOf(nearServers) };
}
