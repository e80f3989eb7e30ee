/**
 * Works around stale networks. In: the engine's errors. When an engine is killed while it creates a network, its files keep the
 * bridge but not the network. The engine then can't list or remove the network, and rejects every network with that bridge or
 * subnet.
 *
 * The engine recreates such a bridge at each start, unless another kind of interface has the bridge's name. So a placeholder
 * interface holds the name until the engine has restarted. The placeholder is then removed, and the network can be created. The
 * entry in the engine's files can't be removed, so it is recorded on disk and reported when the node leaves. Bridges of networks
 * that the engine lists are never touched.
 */

import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import { readRebuildableJsonFile, writeJsonFile } from '../../../proto/runtime/json-file.ts';
import { type Clock, type ClockAndLog, delay, type Log } from '../../../proto/runtime/runtime.ts';
import { placeholderIn } from '../../engine/network-refusals.ts';
import type { Kernel } from '../kernel/kernel.ts';
import { holderAlias } from '../overlay/vxlan-links.ts';
import { staleNetworkDetail } from './bridge-plan.ts';
import { restoreEngineChains } from './iptables-chains.ts';

/** How long a veth pair must be unattached to count as stale. Creating a container leaves a pair unattached only briefly. */
const settleMs = 2_000;
const engineVeth = /^\d+: (veth[0-9a-f]{7})@(?:if\d+|(veth[0-9a-f]{7})): (?!.* master )/;

/** How often to test whether the engine has restarted. Polling is needed because restarts have no event. Each test creates and removes an interface. */
const retryMs = 30_000;
/**
 * The port of the placeholder interface. The placeholder is a vxlan interface, because every node with a data plane supports vxlan. It is never up, so
 * the port is never opened.
 */
const unusedPort = '9';

export class StaleNetworks {
  readonly #kernel: Kernel;
  readonly #clock: Clock;
  readonly #log: Log;
  /** Bridge → when its placeholder was created. Placeholders from earlier processes have no entry. */
  readonly #placeholderSinceMs = new Map<string, number>();
  /** Stale bridges found since the node joined. */
  #staleBridges: readonly string[] = [];
  readonly #file: string;

  /** `folder` is the directory of the file that lists the stale bridges: <data-dir>/agent. */
  constructor(options: ClockAndLog & { readonly kernel: Kernel; readonly folder: string }) {
    this.#kernel = options.kernel;
    this.#clock = options.clock;
    this.#log = options.log;
    this.#file = join(options.folder, 'engine-remnants.json');
  }

  async load(): Promise<void> {
    const consequence = 'stale bridges of the engine will be recorded again when they are next found';
    this.#staleBridges = (await readRebuildableJsonFile<string[]>(this.#file, this.#log, consequence)) ?? [];
  }

  /**
   * To be called when the node leaves. Deletes the file, removes stale veth interfaces, and resolves with messages about anything
   * that can't be removed from the host.
   */
  async leave(): Promise<string[]> {
    await removeStaleVeths(this.#kernel, this.#clock).catch((error: unknown) =>
      this.#log.warn(
        { reason: messageOf(error) },
        'could not remove the stale interfaces that a killed engine left behind',
      ),
    );
    const left = this.#staleBridges.map(
      (bridge) =>
        `the engine was once killed while creating a network, and now creates its bridge ${bridge} again at each start; "ip link delete ${bridge}" removes the bridge until the next start`,
    );
    this.#staleBridges = [];
    await rm(this.#file, { force: true });
    return left;
  }

  /**
   * Recovers from an engine error that was caused by a stale network or a missing iptables chain. Returns whether the request can
   * be retried immediately.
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

  async #addPlaceholder(bridge: string): Promise<void> {
    if (!this.#staleBridges.includes(bridge)) {
      this.#staleBridges = [...this.#staleBridges, bridge];
      await writeJsonFile(this.#file, this.#staleBridges);
    }
    this.#placeholderSinceMs.set(bridge, this.#clock.monotonicMs());
    await this.#kernel.run('ip', ['link', 'delete', bridge]).catch(() => {}); // It may not exist.
    const id = bridge.replace(/\D/g, '');
    await this.#kernel.run('ip', ['link', 'add', bridge, 'type', 'vxlan', 'id', id, 'dstport', unusedPort]);
    await this.#kernel.run('ip', ['link', 'set', bridge, 'alias', holderAlias]);
    this.#log.warn(
      { bridge },
      'the engine has a stale bridge that belongs to none of its networks: a placeholder interface will keep the engine from recreating the bridge at its next start',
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

/** Returns a message for administrators that explains why the engine rejected network `name` with `error`. */
export function refusalMessage(name: string, error: unknown): string {
  const message = messageOf(error);
  const isStale = isShoalError(error) && error.details?.[staleNetworkDetail] !== undefined;
  return isStale || placeholderIn(message) !== undefined
    ? `network ${name}: the engine was killed while creating a network and still has that network's bridge: restart the engine so that the network can be created (${message})`
    : `network ${name}: ${message}`;
}

/**
 * Finds the stale veth interfaces in the output of `ip -o link`. If both ends of a pair are on the host, only one end is
 * returned. An engine leaves such interfaces behind when it is killed while it creates or removes a container. They have an
 * engine-generated name, no bridge and no address, and their peer is on the host or in a deleted namespace.
 */
function staleVeths(listing: string): string[] {
  const peers = new Map<string, string | undefined>();
  for (const line of listing.split('\n')) {
    const [, name, peer] = engineVeth.exec(line) ?? [];
    if (name !== undefined) peers.set(name, peer);
  }
  return [...peers]
    .filter(([name, peer]) => peer === undefined || (name < peer && peers.get(peer) === name))
    .map(([name]) => name);
}

/** Removes veth interfaces that stay stale for `settleMs`. Returns immediately when there are none. */
async function removeStaleVeths(kernel: Kernel, clock: Clock): Promise<void> {
  const findStale = async () => {
    const names = staleVeths(await kernel.run('ip', ['-o', 'link']));
    if (names.length === 0) return [];
    const addresses = await kernel.run('ip', ['-o', 'address', 'show', 'scope', 'global']);
    return names.filter((name) => !addresses.includes(` ${name} `));
  };
  const before = await findStale();
  if (before.length === 0) return;
  await delay(clock, settleMs);
  const remaining = (await findStale()).filter((name) => before.includes(name));
  await kernel.ip(remaining.map((name) => `link delete ${name}`));
}
