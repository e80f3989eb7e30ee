/**
 * Works around stale networks: when an engine is killed while it creates a network, it keeps the bridge in
 * its files but not the network. It then lists the network nowhere, can't remove it, and rejects every
 * network with that bridge or its subnet. At each start the engine creates such bridges again, except where
 * an interface of the bridge's name exists that is no bridge. So a placeholder interface takes the name until
 * the engine has been restarted; then it is removed, and the network can be created. The entry in the
 * engine's files can't be removed, so it is recorded on disk and reported when the node leaves. In: the
 * engine's rejections. It never touches a bridge of a network that the engine lists.
 */

import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import { readRebuildableJsonFile, writeJsonFile } from '../../../proto/runtime/json-file.ts';
import type { Clock, Log } from '../../../proto/runtime/runtime.ts';
import { placeholderIn } from '../../engine/network-refusals.ts';
import type { Kernel } from '../kernel/kernel.ts';
import { holderAlias } from '../overlay/vxlan-links.ts';
import { staleNetworkDetail } from './bridge-plan.ts';
import { restoreEngineChains } from './iptables-chains.ts';
import { removeStaleVeths } from './stale-veths.ts';

/**
 * No event reports that the engine was restarted; finding out costs an interface that is created and removed.
 */
const retryMs = 30_000;
/**
 * The placeholder is a vxlan interface, which such a node supports in any case. It is never up, and nobody
 * listens on its port.
 */
const unusedPort = '9';

export class StaleNetworks {
  readonly #kernel: Kernel;
  readonly #clock: Clock;
  readonly #log: Log;
  /** Bridge → when its placeholder was created; without those of earlier processes. */
  readonly #placeholderSinceMs = new Map<string, number>();
  /** Stale bridges found since the node joined. */
  #staleBridges: readonly string[] = [];
  readonly #file: string;

  /** `folder`: the directory of the file with their names, <data-dir>/agent. */
  constructor(options: {
    readonly kernel: Kernel;
    readonly clock: Clock;
    readonly log: Log;
    readonly folder: string;
  }) {
    this.#kernel = options.kernel;
    this.#clock = options.clock;
    this.#log = options.log;
    this.#file = join(options.folder, 'engine-remnants.json');
  }

  async load(): Promise<void> {
    const consequence = 'stale bridges of the engine are recorded again when they are found';
    this.#staleBridges = (await readRebuildableJsonFile<string[]>(this.#file, this.#log, consequence)) ?? [];
  }

  /**
   * To be called when the node leaves: deletes the file, removes stale veth interfaces, and resolves with
   * what can't be removed from the host, in words.
   */
  async leave(): Promise<string[]> {
    await removeStaleVeths(this.#kernel, this.#clock).catch((error: unknown) =>
      this.#log.warn(
        { reason: messageOf(error) },
        'stale interfaces of a killed engine could not be removed',
      ),
    );
    const left = this.#staleBridges.map(
      (bridge) =>
        `the engine was once killed while it created a network, and creates its bridge ${bridge} again at each start; "ip link delete ${bridge}" removes it until then`,
    );
    this.#staleBridges = [];
    await rm(this.#file, { force: true });
    return left;
  }

  /**
   * Handles the engine's rejection of a network, caused by a stale network or a missing iptables chain.
   * Whether the request can be retried at once.
   */
  async recover(error: unknown): Promise<boolean> {
    const staleBridge = isShoalError(error) ? error.details?.[staleNetworkDetail] : undefined;
    if (staleBridge !== undefined) {
      await this.#addPlaceholder(staleBridge);
      return false;
    }
    const placeholder = placeholderIn(messageOf(error));
    if (placeholder !== undefined) return this.#removePlaceholder(placeholder);
    return restoreEngineChains(this.#kernel, messageOf(error), this.#log);
  }

  async #record(bridge: string): Promise<void> {
    if (this.#staleBridges.includes(bridge)) return;
    this.#staleBridges = [...this.#staleBridges, bridge];
    await writeJsonFile(this.#file, this.#staleBridges);
  }

  async #addPlaceholder(bridge: string): Promise<void> {
    await this.#record(bridge);
    this.#placeholderSinceMs.set(bridge, this.#clock.monotonicMs());
    await this.#kernel.run('ip', ['link', 'delete', bridge]).catch(() => {}); // It may not exist.
    const id = bridge.replace(/\D/g, '');
    await this.#kernel.run('ip', ['link', 'add', bridge, 'type', 'vxlan', 'id', id, 'dstport', unusedPort]);
    await this.#kernel.run('ip', ['link', 'set', bridge, 'alias', holderAlias]);
    this.#log.warn(
      { bridge },
      'the engine has the bridge of a network that it does not list: a placeholder interface keeps it from creating the bridge at its next start',
    );
  }

  async #removePlaceholder(bridge: string): Promise<boolean> {
    const sinceMs = this.#placeholderSinceMs.get(bridge);
    if (sinceMs !== undefined && this.#clock.monotonicMs() - sinceMs < retryMs) return false;
    const listing = await this.#kernel.run('ip', ['-details', 'link', 'show', bridge]);
    if (!listing.includes(`alias ${holderAlias}`)) return false;
    await this.#kernel.run('ip', ['link', 'delete', bridge]);
    return true;
  }
}

/** The message for administrators about `error`, the engine's rejection of network `name`. */
export function refusalMessage(name: string, error: unknown): string {
  const message = messageOf(error);
  const isStale = isShoalError(error) && error.details?.[staleNetworkDetail] !== undefined;
  return isStale || placeholderIn(message) !== undefined
    ? `network ${name}: the engine was killed while it created a network and still has that network's bridge: restart the engine, then the network is created (${message})`
    : `network ${name}: ${message}`;
}
