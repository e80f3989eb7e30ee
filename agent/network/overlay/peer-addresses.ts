/**
 * Finds the address at which each peer really answers, such as its LAN address behind a shared router. In: the desired state, with each peer's
 * candidates. Out: the same state with the addresses that answered. A cluster without candidates opens no socket.
 *
 * A probe goes to the vxlan port, which firewalls between nodes have to allow, and a rule redirects it to this file's socket. The answer is a hash of the
 * probe and the node's id, because the same private address may belong to another machine at another site.
 */
import { createHash, randomBytes } from 'node:crypto';
import { createSocket, type Socket } from 'node:dgram';
import { addressProbeBytes, addressProbePort } from '../../../proto/options/ports.ts';
import { backoffMs } from '../../../proto/runtime/backoff.ts';
import type { ClockAndLog, Timer } from '../../../proto/runtime/runtime.ts';
import { type DesiredDataPlane, type DesiredNetwork, type Peer, peersWithChoice } from '../desired-state.ts';

/** How long a round of probes waits for its answers. */
const roundMs = 500;
const longestPauseMs = 30_000;

export interface PeerAddressesOptions extends ClockAndLog {
  readonly nodeId: () => string;
  /** The source address of this node's vxlan packets. When it is empty, the host chooses an address for each peer. */
  readonly local: string;
}

/** Identifies a peer together with its candidates, so that a choice ends when they change. */
function keyOf({ nodeId, addresses = [] }: Peer): string {
  return [nodeId, ...addresses].join(' ');
}

function answerTo(probe: Buffer, nodeId: string): Buffer {
  return createHash('sha256').update(probe).update(nodeId).digest().subarray(0, addressProbeBytes);
}

export class PeerAddresses {
  readonly #options: PeerAddressesOptions;
  readonly #onChange: () => void;
  /** The peers with candidates, by keyOf. Their `underlay` is the chosen address. */
  #peers = new Map<string, Peer>();
  /** The addresses of all those peers. Only their probes are answered. */
  #candidates = new Set<string>();
  /** The keys of the peers that have not answered yet. */
  #silent = new Set<string>();
  #networks: readonly DesiredNetwork[] = [];
  #port = 0;
  #rounds = 0;
  #timer: Timer | undefined;
  #answering: Socket | undefined;
  #asking: Socket | undefined;

  constructor(options: PeerAddressesOptions, onChange: () => void) {
    this.#options = options;
    this.#onChange = onChange;
  }

  /** Returns `desired` with the chosen addresses, and probes new peers. Until a new peer answers, it keeps the address that it has in `desired`. */
  choose(desired: DesiredDataPlane): DesiredDataPlane {
    this.#port = desired.dataPathPort;
    if (desired.networks === this.#networks) return desired;
    const before = this.#peers;
    this.#peers = new Map(peersWithChoice(desired).map((one) => [keyOf(one), before.get(keyOf(one)) ?? one]));
    this.#candidates = new Set([...this.#peers.values()].flatMap(({ addresses = [] }) => addresses));
    const added = [...this.#peers.keys()].filter((key) => !before.has(key));
    if (this.#peers.size === 0) this.stop();
    else if (added.length > 0) this.#probe([...this.#silent, ...added]);
    const chosen = (peer: Peer) => this.#peers.get(keyOf(peer))?.underlay ?? peer.underlay;
    const isSame = desired.networks.every(({ peers }) => peers.every((one) => chosen(one) === one.underlay));
    this.#networks = isSame
      ? desired.networks
      : desired.networks.map((network) => ({
          ...network,
          peers: network.peers.map((peer) => ({ ...peer, underlay: chosen(peer) })),
        }));
    return isSame ? desired : { ...desired, networks: this.#networks };
  }

  /** To be called when this host's addresses or routes have changed. */
  probeAll(): void {
    if (this.#peers.size > 0) this.#probe(this.#peers.keys());
  }

  stop(): void {
    this.#timer?.cancel();
    for (const socket of [this.#answering, this.#asking]) socket?.close();
    this.#timer = this.#answering = this.#asking = undefined;
  }

  #probe(keys: Iterable<string>): void {
    this.#silent = new Set(keys);
    this.#rounds = 0;
    this.#listen();
    if (this.#asking === undefined) this.#schedule();
  }

  #listen(): void {
    if (this.#answering !== undefined) return;
    const socket = createSocket('udp4', (probe, { address, port }) => {
      if (probe.length === addressProbeBytes && port !== addressProbePort && this.#candidates.has(address))
        socket.send(answerTo(probe, this.#options.nodeId()), port, address, () => {});
    });
    socket.on('error', ({ message }) => {
      this.#options.log.warn({ reason: message }, 'other nodes can’t test the addresses of this node');
    });
    this.#answering = socket.bind(addressProbePort);
  }

  /** The first round waits too, because the peer is only now programming its rules. */
  #schedule(): void {
    this.#timer?.cancel();
    const waitMs = backoffMs(this.#rounds++, roundMs / 2, longestPauseMs);
    if (this.#silent.size > 0) this.#timer = this.#options.clock.after(waitMs, () => this.#ask());
  }

  #ask(): void {
    /** The peer's key and the address for each expected answer. */
    const expected = new Map<string, string>();
    const answered = new Set<string | undefined>();
    // Each round has a new port, because a conntrack entry from before the peer's rule existed would not be redirected.
    const socket = createSocket('udp4', (answer) => answered.add(expected.get(answer.toString('hex'))));
    this.#asking = socket.on('error', () => {}).bind(0, this.#options.local || undefined);
    for (const key of this.#silent) {
      const { nodeId = '', addresses = [] } = this.#peers.get(key) ?? {};
      if (addresses.length < 2) this.#silent.delete(key);
      for (const address of addresses.length < 2 ? [] : addresses) {
        const probe = randomBytes(addressProbeBytes);
        expected.set(answerTo(probe, nodeId).toString('hex'), `${key} ${address}`);
        socket.send(probe, this.#port, address, () => {});
      }
    }
    this.#timer = this.#options.clock.after(roundMs, () => {
      socket.close();
      this.#asking = undefined;
      this.#settle(answered);
      this.#schedule();
    });
  }

  #settle(answered: ReadonlySet<string | undefined>): void {
    let hasChanged = false;
    for (const [key, peer] of this.#peers) {
      const underlay = peer.addresses?.find((address) => answered.has(`${key} ${address}`));
      if (underlay === undefined) continue;
      this.#silent.delete(key);
      if (underlay === peer.underlay) continue;
      this.#options.log.info({ node: peer.hostname, address: underlay }, 'a node answers at another address');
      this.#peers.set(key, { ...peer, underlay });
      hasChanged = true;
    }
    if (!hasChanged) return;
    this.#networks = [];
    this.#onChange();
  }
}
