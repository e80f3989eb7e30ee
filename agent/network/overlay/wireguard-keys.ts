/**
 * Manages the node's WireGuard keys and the interfaces that use them. In: the kernel, the plan's operations, and time. Out: the
 * public keys to announce, preferred key first, and created, changed or removed interfaces. A private key exists only in this
 * process's memory and in its interface, from which a restarted process reads it.
 *
 * Keys are rotated in steps, each of which waits for the previous step:
 * 1. The new key gets its interface.
 * 2. The other nodes are asked to send to the new key and start a handshake.
 * 3. When all nodes have done so, packets are sent from the new key.
 * 4. The old key is removed.
 */

import { createPrivateKey, createPublicKey, generateKeyPairSync } from 'node:crypto';
import { existsSync } from 'node:fs';
import { moveToOwnScope } from '../../../proto/runtime/detached-process.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { findProcess } from '../../../proto/runtime/process-activity.ts';
import type { ClockAndLog, Timer } from '../../../proto/runtime/runtime.ts';
import type { NetworkLack } from '../capability-probe.ts';
import type { Kernel } from '../kernel/kernel.ts';
import {
  encodePublicKeys,
  formatTunnelConfig,
  type GivenEndpoints,
  interfaceCommands,
  type KeySlot,
  type PublicKeys,
  parseHandshakes,
  type Tunnel,
  type TunnelOperation,
  tunnelName,
} from './wireguard.ts';

/** The WireGuard implementation: the kernel's, or a user-space program. */
export type EncryptionKind = 'wireguard' | 'wireguard-go';

const testInterface = 'shwgtrial';
/** How long the old key is kept after the new key is in use. A quarter of the rotation period is used if that is shorter. */
const maxLingerMs = 10 * 60_000;
/** The longest interval between checks for peers' handshakes with the new key. Each rotation period has at least 16 checks. */
const maxCheckMs = 5_000;
/** The longest wait for handshakes. A node without a handshake by then is considered lost, and gets the new key when it returns. */
const maxWaitMs = 10 * 60_000;

export interface KeyringOptions extends ClockAndLog {
  readonly kernel: Kernel;
  readonly kind: EncryptionKind;
  readonly rotateEveryMs: number;
  /** Called when the keys or their order have changed. */
  readonly onChange: () => void;
}

/**
 * The stage of a key rotation:
 *
 * - `single`: there is no new key.
 * - `created`: the new key has no peers yet.
 * - `announced`: the peers have been asked to use the new key.
 * - `used`: packets are sent from the new key.
 */
type Stage = 'single' | 'created' | 'announced' | 'used';

interface Pair {
  readonly privateKey: string;
  readonly publicKey: string;
}

/** Finds a WireGuard implementation that works on this host, or returns why there is none. Removes everything that the tests create. */
export async function probeEncryption(
  kernel: Kernel,
): Promise<{ readonly kind: EncryptionKind } | NetworkLack> {
  try {
    await kernel.run('wg', ['--version']);
  } catch {
    return { cause: 'wireguard-tools', reason: 'the program wg is not installed (package wireguard-tools)' };
  }
  // A process that was killed during this test may have left the interface behind.
  await kernel.ip([`link delete ${testInterface}`]).catch(() => {});
  try {
    await kernel.ip([`link add ${testInterface} type wireguard`, `link delete ${testInterface}`]);
    return { kind: 'wireguard' };
  } catch {
    // The kernel has no WireGuard, so wireguard-go is tried next.
  }
  if (!existsSync('/dev/net/tun')) {
    return { cause: 'wireguard', reason: 'the kernel has no WireGuard, and wireguard-go needs /dev/net/tun' };
  }
  try {
    await startProgram(kernel, testInterface);
    await kernel.ip([`address add fd00::1/128 dev ${testInterface}`, `link delete ${testInterface}`]);
    return { kind: 'wireguard-go' };
  } catch (error) {
    return {
      cause: 'wireguard',
      reason: `the kernel has no WireGuard, and wireguard-go can't be used: ${messageOf(error)}`,
    };
  }
}

/**
 * Starts wireguard-go for an interface. When an interface is deleted, its old process exits a moment later and removes its socket by name. That could
 * remove the new process's socket, so this function first waits for the old process. The wait is limited, because a killed process leaves its socket
 * behind. wireguard-go sets the interface's MTU one last time before it answers.
 */
async function startProgram(kernel: Kernel, name: string): Promise<void> {
  const script = `
    left=40
    while [ -S "/var/run/wireguard/$0.sock" ] && [ $left -gt 0 ]; do sleep 0.05; left=$((left - 1)); done
    wireguard-go "$0" && wg show "$0" >/dev/null`;
  await kernel.run('sh', ['-c', script, name]);
}

/** The tunnel's process keeps running while shoald restarts. */
async function startTunnelProgram(kernel: Kernel, name: string): Promise<void> {
  await startProgram(kernel, name);
  const pid = await findProcess('wireguard-go', name);
  if (pid) await moveToOwnScope('shoal-wireguard', "wireguard-go for Shoal's networks", [pid]);
}

export class WireguardKeyring {
  readonly #options: KeyringOptions;
  readonly #pairs = new Map<KeySlot, Pair>();
  /** The slot of the older key. The new key gets the other slot. */
  #first: KeySlot = 0;
  #stage: Stage = 'single';
  #stageSinceMs = 0;
  #timer: Timer | undefined;
  #isStopped = false;
  readonly #given = new Map<string, Tunnel['peers']>();

  constructor(options: KeyringOptions) {
    this.#options = options;
  }

  /** Reads the keys that a previous process left in the interfaces, or generates a key if there are none. */
  async start(): Promise<void> {
    const dump = await this.#dump().catch(() => '');
    for (const slot of [0, 1] as const) {
      const line = dump.split('\n').find((one) => one.startsWith(`${tunnelName(slot)}\t`));
      const privateKey = line?.split('\t')[1];
      if (privateKey !== undefined && privateKey !== '(none)') this.#pairs.set(slot, pairOf(privateKey));
    }
    if (this.#pairs.size === 0) this.#pairs.set(0, newPair());
    this.#first = this.#pairs.has(0) ? 0 : 1;
    if (this.#pairs.size === 1) return this.#after(this.#options.rotateEveryMs, () => this.#makeNext());
    // The previous process's rotation stage is unknown, so send from the key with more handshakes. On a tie, use the key with the latest handshake.
    const [one, other] = [parseHandshakes(dump, 0), parseHandshakes(dump, 1)];
    const isOther = other.count === one.count ? other.lastMs > one.lastMs : other.count > one.count;
    this.#first = isOther ? 1 : 0;
    this.#stage = 'announced';
    this.#stageSinceMs = this.#options.clock.monotonicMs();
    this.#check();
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  /** Returns the public keys. The key that this node sends from comes first. */
  keys(): PublicKeys {
    return this.#ordered(this.#stage === 'used' ? this.#next : this.#first);
  }

  /** Returns the announcement for the other nodes. The key that they should send to comes first. */
  announcement(): string {
    if (this.#isNextAnnounced) return encodePublicKeys(this.#ordered(this.#next));
    // Announce only the old key, because the new key's interface does not answer yet.
    return encodePublicKeys(this.#ordered(this.#first).slice(0, 1));
  }

  get givenEndpoints(): GivenEndpoints {
    return this.#given;
  }

  get #isNextAnnounced(): boolean {
    return this.#stage === 'announced' || this.#stage === 'used';
  }

  get #next(): KeySlot {
    return this.#first === 0 ? 1 : 0;
  }

  #ordered(first: KeySlot): PublicKeys {
    const pairs = [...this.#pairs].sort(([a]) => (a === first ? -1 : 1));
    return pairs.map(([slot, { publicKey }]) => {
      return { slot, key: publicKey, startsHandshake: this.#isNextAnnounced && slot === this.#next };
    });
  }

  /** Creates or changes an interface. Throws 'unavailable' with the tool's message. */
  async apply({ tunnel, isNew, replaces, learned }: TunnelOperation): Promise<void> {
    const { kernel, kind } = this.#options;
    const pair = [...this.#pairs.values()].find(({ publicKey }) => publicKey === tunnel.publicKey);
    if (pair === undefined) throw new ShoalError('unavailable', `the key of ${tunnel.name} has changed`);
    if (replaces) await kernel.ip([`link delete ${tunnel.name}`]);
    if (isNew || replaces) {
      if (kind === 'wireguard') await kernel.ip([`link add ${tunnel.name} type wireguard`]);
      else await startTunnelProgram(kernel, tunnel.name);
    }
    await kernel.ip(interfaceCommands(tunnel));
    // Set the key last, because the interface starts answering as soon as it has a key. `cat` provides a real pipe, which wg can open by path.
    const script = 'cat | wg syncconf "$0" /dev/stdin';
    await kernel.run('sh', ['-c', script, tunnel.name], formatTunnelConfig(tunnel, pair.privateKey, learned));
    this.#given.set(tunnel.name, tunnel.peers);
  }

  get #lingerMs(): number {
    return Math.min(maxLingerMs, this.#options.rotateEveryMs / 4);
  }

  #after(waitMs: number, what: () => void): void {
    if (!this.#isStopped) this.#timer = this.#options.clock.after(waitMs, what);
  }

  #dump(): Promise<string> {
    return this.#options.kernel.run('wg', ['show', 'all', 'dump']);
  }

  #enter(stage: Stage): void {
    this.#stage = stage;
    this.#stageSinceMs = this.#options.clock.monotonicMs();
    this.#options.onChange();
  }

  #makeNext(): void {
    this.#pairs.set(this.#next, newPair());
    this.#enter('created');
    this.#check();
  }

  /** Checks periodically whether the key rotation can advance to its next stage. */
  #check(): void {
    this.#after(Math.min(maxCheckMs, this.#options.rotateEveryMs / 16), async () => {
      // Don't treat a failed read as an empty dump, because an empty dump would suggest that no peer needs the key.
      const dump = await this.#dump().catch(() => undefined);
      if (this.#isStopped) return;
      if (dump === undefined) return this.#check();
      if (this.#stage === 'created' && this.#hasInterface(dump)) this.#enter('announced');
      else if (this.#stage === 'announced' && this.#hasAllHandshakes(dump)) return this.#use();
      this.#check();
    });
  }

  /** Whether the new key's interface exists. Keys have no interfaces while no network is encrypted. */
  #hasInterface(dump: string): boolean {
    const hasInterface = (slot: KeySlot) =>
      dump.includes(`${tunnelName(slot)}\t${this.#pairs.get(slot)?.privateKey}\t`);
    return hasInterface(this.#next) || !hasInterface(this.#first);
  }

  /** Whether all other nodes have completed a handshake with the new key. */
  #hasAllHandshakes(dump: string): boolean {
    if (this.#options.clock.monotonicMs() - this.#stageSinceMs >= maxWaitMs) return true;
    return this.#hasInterface(dump) && parseHandshakes(dump, this.#next).missing === 0;
  }

  #use(): void {
    this.#enter('used');
    this.#after(this.#lingerMs, () => {
      this.#pairs.delete(this.#first);
      this.#first = this.#next;
      this.#options.log.info({}, 'the key of encrypted networks was rotated');
      this.#enter('single');
      this.#after(this.#options.rotateEveryMs - this.#lingerMs, () => this.#makeNext());
    });
  }
}

function newPair(): Pair {
  const { privateKey } = generateKeyPairSync('x25519');
  const { d = '', x = '' } = privateKey.export({ format: 'jwk' });
  return { privateKey: base64Of(d), publicKey: base64Of(x) };
}

/** The prefix that PKCS#8 puts before the 32 bytes of an X25519 key (RFC 8410). */
const pkcs8Head = Buffer.from('302e020100300506032b656e04220420', 'hex');

function pairOf(privateKey: string): Pair {
  const der = Buffer.concat([pkcs8Head, Buffer.from(privateKey, 'base64')]);
  const key = createPrivateKey({ key: der, format: 'der', type: 'pkcs8' });
  const { x = '' } = createPublicKey(key).export({ format: 'jwk' });
  return { privateKey, publicKey: base64Of(x) };
}

function base64Of(base64url: string): string {
  return Buffer.from(base64url, 'base64url').toString('base64');
}
