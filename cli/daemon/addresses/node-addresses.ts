/**
 * The addresses of this node. In: requests to init and join, the daemon's flags, the host's interfaces. Out: the
 * addresses to use, which it keeps in the data directory.
 */
import { existsSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import type { HeldIdentity } from '../../../agent/identity/identity-options.ts';
import type { SwarmInitRequest } from '../../../manager/api/api-host.ts';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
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
import { refuseCopiedManager } from './original-manager.ts';

export class NodeAddresses {
  readonly #options: DaemonOptions;
  readonly #path: string;
  #settings: NodeSettings | undefined;

  constructor(options: DaemonOptions) {
    this.#options = options;
    this.#path = join(options.dataDir, settingsFile);
  }

  /** Throws when the node is in no cluster. */
  get current(): NodeSettings {
    if (this.#settings) return this.#settings;
    throw new ShoalError('internal', 'this node has no addresses yet');
  }

  /** Empty when the node is in no cluster. */
  get advertisedHost(): string {
    return this.#settings ? hostOf(this.#settings.advertiseAddress) : '';
  }

  /** Says what to do when the advertised address is not on this host. */
  get warning(): string | undefined {
    return this.#settings && absentAddressWarning(this.#settings, isAbsentAddress, this.#path);
  }

  /** See readSettings for the errors. */
  async load(): Promise<void> {
    this.#settings = await readSettings(this.#options.dataDir);
  }

  /** Applies a changed --advertise-addr to the stored addresses. Throws when they are missing, and on a copied manager. */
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
    if (warning) log.warn({}, warning);
  }

  /** The addresses for a request. `routeSource`: this host's address towards the managers that it joins. */
  choose(
    request: Pick<SwarmInitRequest, 'ListenAddr' | 'AdvertiseAddr' | 'DataPathAddr'>,
    routeSource?: string,
  ): NodeSettings {
    const { ListenAddr: listen, AdvertiseAddr: advertise, DataPathAddr: dataPath } = request;
    const chosen = chooseSettings({ listen, advertise, dataPath, routeSource }, this.#options);
    const advertiseFlag = this.#advertiseFlag();
    return advertiseFlag === undefined ? chosen : { ...chosen, advertiseFlag };
  }

  async save(settings: NodeSettings): Promise<void> {
    await writeSettings(this.#options.dataDir, settings);
    this.#settings = settings;
  }

  clear(): void {
    this.#settings = undefined;
    rmSync(this.#path, { recursive: true, force: true });
  }

  /** A full disk must not prevent the start. The next start comes to the same result. */
  async #saveAtStart(settings: NodeSettings): Promise<void> {
    try {
      await this.save(settings);
    } catch (error) {
      this.#settings = settings;
      this.#options.log.warn({ error: messageOf(error) }, `${this.#path} could not be updated`);
    }
  }

  /** Undefined when the flag names an interface that is down, or has no address or several at the moment. */
  #advertiseFlag(): string | undefined {
    try {
      const flag = ofInterface(this.#options.advertiseAddress ?? '', '--advertise-addr');
      return isIdleInterface(flag) ? undefined : flag;
    } catch {
      return undefined;
    }
  }
}

/** Node lists only interfaces that are up and have an address, so the name of another one would pass for a host name. */
function isIdleInterface(flag: string): boolean {
  const name = flag.replace(/:\d+$/, '');
  return name !== '' && existsSync(join('/sys/class/net', name));
}
