/**
 * Manages this node's addresses. In: requests to init and join, the daemon's flags, the host's interfaces. Out: the addresses to
 * use, which are stored in the data directory.
 */
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { HeldIdentity } from '../../../agent/identity/identity-options.ts';
import type { SwarmInitRequest } from '../../../manager/api/api-host.ts';
import { duplicateNode } from '../../../proto/rpc/duplicate-node.ts';
import { probeNode } from '../../../proto/rpc/node-probe.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import type { DaemonOptions } from '../daemon-options.ts';
import {
  chooseSettings,
  type NodeSettings,
  readSettings,
  settingsFile,
  writeSettings,
} from '../directory/node-settings.ts';
import { requireSettings } from '../directory/stored-state.ts';
import { hostOf, isAbsentAddress, isOwnAddress, ofInterface } from '../host-addresses.ts';
import { absentAddressWarning, settingsAtStart } from './address-change.ts';
import { checkJoin, type JoinCheck } from './join-checks.ts';

/** The timeout of the check for a cloned host. That check delays the start of a manager whose address has changed. */
const answerTimeoutMs = 2_000;

export class NodeAddresses {
  readonly #options: DaemonOptions;
  readonly #path: string;
  #settings: NodeSettings | undefined;

  constructor(options: DaemonOptions) {
    this.#options = options;
    this.#path = join(options.dataDir, settingsFile);
  }

  /** The node's current addresses. Throws when the node is not in a cluster. */
  get current(): NodeSettings {
    if (this.#settings) return this.#settings;
    throw new ShoalError('internal', 'this node has no addresses yet');
  }

  /** The host that this node advertises. Empty when the node is not in a cluster. */
  get advertisedHost(): string {
    return this.#settings ? hostOf(this.#settings.advertiseAddress) : '';
  }

  /** Says what to do when the advertised address is not on this host. */
  get warning() {
    return this.#settings && absentAddressWarning(this.#settings, isAbsentAddress, this.#path);
  }

  /** Loads the stored addresses. Throws the errors of readSettings. */
  async load(): Promise<void> {
    this.#settings = await readSettings(this.#options.dataDir);
  }

  /**
   * Applies a changed --advertise-addr to the stored addresses. Throws when they are missing, or when this host is a copy of a
   * running manager.
   */
  async resume(held: HeldIdentity): Promise<void> {
    const { dataDir, listenAddress: listenFlag, clock, log } = this.#options;
    requireSettings(dataDir, this.#settings);
    const stored = this.current;
    const isManager = held.certificate.role === 'manager';
    if (isManager && !isOwnAddress(this.advertisedHost))
      await refuseCopiedManager(stored.advertiseAddress, held, clock);
    const advertiseFlag = this.#advertiseFlag() ?? stored.advertiseFlag ?? '';
    const settings = settingsAtStart(stored, { advertiseFlag, listenFlag, isAbsent: isAbsentAddress });
    if (settings.advertiseFlag !== stored.advertiseFlag) await this.#saveAtStart(settings);
    const [from, to] = [stored.advertiseAddress, settings.advertiseAddress];
    if (from !== to) log.info({ from, to }, 'the advertised address of this node has changed');
    const { warning } = this;
    if (warning) log.warn({}, [warning.Cause, ...warning.Remedies].join('. '));
  }

  /** Chooses the addresses for an init or join request. `sourceAddress` is the address from which this host reaches the managers. */
  choose(
    request: Pick<SwarmInitRequest, 'ListenAddr' | 'AdvertiseAddr' | 'DataPathAddr'>,
    sourceAddress?: string,
  ): NodeSettings {
    const { ListenAddr: listen, AdvertiseAddr: advertise, DataPathAddr: dataPath } = request;
    const chosen: NodeSettings = {
      ...chooseSettings({ listen, advertise, dataPath, sourceAddress }, this.#options),
      ...(advertise ? { isAdvertiseGiven: true } : {}),
    };
    const advertiseFlag = this.#advertiseFlag();
    return advertiseFlag === undefined ? chosen : { ...chosen, advertiseFlag };
  }

  /** Tests this node's connections with the managers, and stores the address that works. Returns warnings; see checkJoin for errors. */
  async confirm(check: Omit<JoinCheck, 'settings' | 'clock'>): Promise<readonly string[]> {
    const { clock, log } = this.#options;
    const settings = this.current;
    const { advertiseAddress, warnings } = await checkJoin({ ...check, settings, clock });
    // The node may have left its cluster meanwhile.
    if (advertiseAddress !== settings.advertiseAddress && this.#settings === settings) {
      await this.save({ ...settings, advertiseAddress });
      log.info({ address: advertiseAddress }, 'this node advertises the address that the managers see');
    }
    for (const warning of warnings) log.warn({}, warning);
    return warnings;
  }

  async save(settings: NodeSettings): Promise<void> {
    await writeSettings(this.#options.dataDir, settings);
    this.#settings = settings;
  }

  clear(): void {
    this.#settings = undefined;
    rmSync(this.#path, { recursive: true, force: true });
  }

  /** Errors are not fatal, because a full disk must not prevent the start. The next start computes the same addresses. */
  async #saveAtStart(settings: NodeSettings): Promise<void> {
    try {
      await this.save(settings);
    } catch (error) {
      this.#settings = settings;
      this.#options.log.warn({ error: messageOf(error) }, `${this.#path} could not be updated`);
    }
  }

  /** Resolves --advertise-addr. Returns undefined if it names an interface that is down or doesn't have exactly one address. */
  #advertiseFlag(): string | undefined {
    try {
      const flag = ofInterface(this.#options.advertiseAddress ?? '', '--advertise-addr');
      return isIdleInterface(flag) ? undefined : flag;
    } catch {
      return undefined;
    }
  }
}

/** Node.js lists only interfaces that are up and have an address, so any other interface's name would be mistaken for a host name. */
function isIdleInterface(flag: string): boolean {
  const name = flag.replace(/:\d+$/, '');
  return name !== '' && existsSync(join('/sys/class/net', name));
}

/**
 * Throws when a manager with this node's id answers at `address`. This host is then a clone, and would vote as the original or lead a second cluster.
 * Call this before the node listens, so that it does not reach itself.
 */
async function refuseCopiedManager(address: string, held: HeldIdentity, clock: Clock): Promise<void> {
  const { identity, certificate } = held;
  const isOriginalThere = !(await probeNode(
    { address, nodeId: certificate.nodeId },
    identity,
    clock,
    answerTimeoutMs,
  ));
  if (isOriginalThere) throw duplicateNode(certificate.nodeId, hostOf(address), 'manager');
}
