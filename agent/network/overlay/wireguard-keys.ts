/**
 * The node's WireGuard keys and the interfaces that use them. In: the kernel, the plan's operations, time.
 * Out: public keys to announce to the other nodes, the one to send to first; interfaces created, changed and
 * removed. A private key is only in this process's memory and in the interface: a restarted process reads it
 * from there.
 *
 * Keys are rotated in steps, each of which waits for the one before: the new key gets its interface; the
 * other nodes are told to send to it and start a handshake; when all have done so, packets are sent from it;
 * then the old one is removed.
 */

import { createPrivateKey, createPublicKey, generateKeyPairSync } from 'node:crypto';
import { existsSync } from 'node:fs';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock, Log, Timer } from '../../../proto/runtime/runtime.ts';
import type { NetworkLack } from '../capability-probe.ts';
import type { Kernel } from '../kernel/kernel.ts';
import {
  configurationOf,
  encodePublicKeys,
  interfaceCommands,
  type KeySlot,
  type PublicKeys,
  parseHandshakes,
  type TunnelOperation,
  tunnelName,
} from './wireguard.ts';

/** What encrypts: the kernel, or a user-space program. */
export type EncryptionKind = 'wireguard' | 'wireguard-go';

const testInterface = 'shwgtrial';
/** An old key is kept for this time after the new one is in use, at most a quarter of the period. */
const maxLingerMs = 10 * 60_000;
/** How often it checks whether all others had a handshake with the new key, at least 16 times in a period. */
const maxCheckMs = 5_000;
/** The longest wait for handshakes: nodes without one are lost, or get the key when they are back. */
const maxWaitMs = 10 * 60_000;

export interface KeyringOptions {
  readonly kernel: Kernel;
  readonly clock: Clock;
  readonly log: Log;
  readonly kind: EncryptionKind;
  readonly rotateEveryMs: number;
  /** The keys or their order have changed. */
  readonly onChange: () => void;
}

/**
 * How far the rotation is. `single`: there is no new key; `created`: it has no peers yet; `announced`: the
 * peers are told to use it; `used`: packets are sent from it.
 */
type Stage = 'single' | 'created' | 'announced' | 'used';

interface Pair {
  readonly privateKey: string;
  readonly publicKey: string;
}

/**
 * Tests what this host can encrypt with; else returns why it can't. Removes everything that the tests create.
 */
export async function probeEncryption(
  kernel: Kernel,
): Promise<{ readonly kind: EncryptionKind } | NetworkLack> {
  try {
    await kernel.run('wg', ['--version']);
  } catch {
    return { cause: 'wireguard-tools', reason: 'the program wg is not installed (package wireguard-tools)' };
  }
  // A process that was killed during its test left this interface.
  await kernel.ip([`link delete ${testInterface}`]).catch(() => {});
  try {
    await kernel.ip([`link add ${testInterface} type wireguard`, `link delete ${testInterface}`]);
    return { kind: 'wireguard' };
  } catch {
    // Without kernel support the program is needed.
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
 * Starts wireguard-go for an interface. After the interface was deleted, the previous process takes a moment
 * to end and then removes its socket by name, which would be the new one's. So its end is awaited, but not
 * for ever, because one that was killed leaves the socket behind. The program sets the interface's MTU a last
 * time before it answers.
 */
async function startProgram(kernel: Kernel, name: string): Promise<void> {
  const script = `
    left=40
    while [ -S "/var/run/wireguard/$0.sock" ] && [ $left -gt 0 ]; do sleep 0.05; left=$((left - 1)); done
    wireguard-go "$0" && wg show "$0" >/dev/null`;
  await kernel.run('sh', ['-c', script, name]);
}

export class WireguardKeyring {
  readonly #options: KeyringOptions;
  readonly #pairs = new Map<KeySlot, Pair>();
  /** The slot of the older key; the new one gets the other slot. */
  #first: KeySlot = 0;
  #stage: Stage = 'single';
  #stageSinceMs = 0;
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(options: KeyringOptions) {
    this.#options = options;
  }

  /** Reads the keys that a previous process left in the interfaces; without any it generates one. */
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
    // It is not known how far the rotation was. Packets can be sent from the key with the most handshakes, or
    // the latest one.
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

  /** The public keys, the one to send from first. */
  keys(): PublicKeys {
    return this.#ordered(this.#stage === 'used' ? this.#next : this.#first);
  }

  /** The announcement for the other nodes: the key to send to first. */
  announcement(): string {
    if (this.#isNextAnnounced) return encodePublicKeys(this.#ordered(this.#next));
    // The new key's interface does not answer yet.
    return encodePublicKeys(this.#ordered(this.#first).slice(0, 1));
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

  /** Creates or changes an interface. Errors: 'unavailable' with the tool's message. */
  async apply(operation: Extract<TunnelOperation, { kind: 'tunnel' }>): Promise<void> {
    const { kernel, kind } = this.#options;
    const { tunnel, isNew, replaces } = operation;
    const pair = [...this.#pairs.values()].find(({ publicKey }) => publicKey === tunnel.publicKey);
    if (pair === undefined) throw new ShoalError('unavailable', `the key of ${tunnel.name} has changed`);
    if (replaces) await kernel.ip([`link delete ${tunnel.name}`]);
    if (isNew || replaces) {
      if (kind === 'wireguard') await kernel.ip([`link add ${tunnel.name} type wireguard`]);
      else await startProgram(kernel, tunnel.name);
    }
    await kernel.ip(interfaceCommands(tunnel));
    // The last step, because with its key the interface answers. The input goes through a pipe of its own,
    // because wg opens it by path.
    const script = 'cat | wg syncconf "$0" /dev/stdin';
    await kernel.run('sh', ['-c', script, tunnel.name], configurationOf(tunnel, pair.privateKey));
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

  /** Checks periodically whether the next step can be taken. */
  #check(): void {
    this.#after(Math.min(maxCheckMs, this.#options.rotateEveryMs / 16), async () => {
      // A failed read must not count: without an interface it would seem that no peer needs the key.
      const dump = await this.#dump().catch(() => undefined);
      if (this.#isStopped) return;
      if (dump === undefined) return this.#check();
      if (this.#stage === 'created' && this.#hasInterface(dump)) this.#enter('announced');
      else if (this.#stage === 'announced' && this.#hasAllHandshakes(dump)) return this.#use();
      this.#check();
    });
  }

  /** Whether the new key has its interface. Without encrypted networks no key has one. */
  #hasInterface(dump: string): boolean {
    const hasInterface = (slot: KeySlot) =>
      dump.includes(`${tunnelName(slot)}\t${this.#pairs.get(slot)?.privateKey}\t`);
    return hasInterface(this.#next) || !hasInterface(this.#first);
  }

  /** Whether all other nodes had a handshake with the new key. */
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

/** PKCS#8 wraps the 32 bytes of an X25519 key in these (RFC 8410). */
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
