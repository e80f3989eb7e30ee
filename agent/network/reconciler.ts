/**
 * Reconciles a node's data plane: the engine's bridges, then the rules, then interfaces, routes and settings.
 * It caches the kernel's state in between, so that a change of endpoints alone reads nothing from the kernel.
 * In: the desired state, and calls that invalidate the cache. Out: the kernel in the desired state, or a list
 * of problems. When to reconcile and what to do about problems is decided in data-plane.ts.
 */

import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import type { Clock, Log } from '../../proto/runtime/runtime.ts';
import { createIngressBridge } from './bridge/ingress-bridge.ts';
import { restoreEngineChains } from './bridge/iptables-chains.ts';
import { refusalMessage, StaleNetworks } from './bridge/stale-networks.ts';
import { bridgeName, type DesiredDataPlane, type DesiredNetwork } from './desired-state.ts';
import type { Kernel } from './kernel/kernel.ts';
import { SysctlBackup } from './kernel/sysctl-backup.ts';
import type { Problem } from './network-readiness.ts';
import type { RuleSync } from './nftables/rule-sync.ts';
import { vxlanFailures } from './overlay/vxlan-failures.ts';
import { linksOf } from './overlay/vxlan-links.ts';
import { tunnelsOf } from './overlay/wireguard.ts';
import type { WireguardKeyring } from './overlay/wireguard-keys.ts';
import { executePlan, readActual, readActualWithoutRules } from './plan-executor.ts';
import {
  type ActualDataPlane,
  hasNoOther,
  hostSettingsOf,
  type PlanOptions,
  planWithoutRules,
  settingsOf,
  withOrphanBridges,
} from './reconcile-plan.ts';

/** The kernel's state is read again after this time, whatever happens. */
export const periodMs = 30_000;
/** The engine needs fewer chains than this for one network. */
const maxRestoredChains = 8;

/** The engine's networks, one for each of ours. */
export interface EngineNetworks {
  /**
   * Creates the engine's network for `network` unless it exists; resolves with its name. Calls `onProblem` when
   * the network works only in part, with what to do, and `beforeCreation` when the engine is about to create it.
   */
  ensureOverlay(
    network: DesiredNetwork,
    onProblem: (message: string) => void,
    beforeCreation?: () => Promise<void>,
  ): Promise<string>;
  /**
   * Removes the engine's networks of this cluster that are not among `ids` and that no container uses.
   * Resolves with the bridges of those that are left.
   */
  pruneOverlays(ids: ReadonlySet<string>): Promise<ReadonlySet<string>>;
}

type StateWithoutRules = Omit<ActualDataPlane, 'ruleset'>;

export interface ReconcilerOptions {
  readonly kernel: Kernel;
  readonly networks: EngineNetworks;
  readonly clock: Clock;
  readonly log: Log;
  /** The directory where the host's former settings and the engine's stale networks are recorded. */
  readonly folder: string;
}

/** What a reconciliation needs besides the kernel. */
export interface ReconcilerParts {
  readonly rules: Pick<RuleSync, 'allowed'>;
  readonly keyring: WireguardKeyring | undefined;
  readonly planOptions: () => PlanOptions;
}

export interface ReconcileRequest {
  readonly desired: DesiredDataPlane;
  /**
   * Programs the rules of the newest state. `readsKernel`: compare with the kernel's rules, not with the
   * cached ones.
   */
  readonly syncRules: (readsKernel: boolean) => Promise<void>;
  /**
   * The last reconciliation before the node leaves: restores the host's settings even if the engine still has
   * networks.
   */
  readonly isLast: boolean;
}

export class DataPlaneReconciler {
  readonly #options: ReconcilerOptions;
  readonly #parts: ReconcilerParts;
  readonly #sysctlBackup: SysctlBackup;
  readonly #staleNetworks: StaleNetworks;
  /** Network id → the engine's name for it. */
  readonly #engineNames = new Map<string, string>();
  /** The cached state of the kernel without its rules; undefined: it has to be read. */
  #cached: StateWithoutRules | undefined;
  /** Counts invalidations, because one may come during a reconciliation. */
  #invalidations = 0;
  /** Bridges of the engine's networks of this cluster; undefined: not read yet. */
  #engineBridges: ReadonlySet<string> | undefined;
  /** Bridges that existed when the kernel was read last. */
  #presentBridges: ReadonlySet<string> = new Set();
  /** Whether the rules must be read from the kernel: the engine may have restarted, or something failed. */
  #mustReadRules = true;
  #rulesReadAtMs = Number.NEGATIVE_INFINITY;
  #readAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: ReconcilerOptions, parts: ReconcilerParts) {
    this.#options = options;
    this.#parts = parts;
    this.#sysctlBackup = new SysctlBackup(options.folder, options.log);
    this.#staleNetworks = new StaleNetworks(options);
  }

  /** Loads what an earlier process recorded about the host. */
  async load(): Promise<void> {
    await this.#sysctlBackup.load();
    await this.#staleNetworks.load();
  }

  /** To be called last: resolves with what can't be removed from the host, in words. */
  leave(): Promise<string[]> {
    return this.#staleNetworks.leave();
  }

  /** Network id → the engine's name for it, of networks that the engine has. */
  get engineNames(): ReadonlyMap<string, string> {
    return this.#engineNames;
  }

  /** Bridges that existed when the kernel was read last. */
  get present(): ReadonlySet<string> {
    return this.#presentBridges;
  }

  /** Whether the next reconciliation reads interfaces and may create bridges. */
  get isStale(): boolean {
    return this.#cached === undefined || this.#options.clock.monotonicMs() - this.#readAtMs >= periodMs;
  }

  /** The next reconciliation reads interfaces and bridges again. */
  invalidate(): void {
    this.#cached = undefined;
    this.#invalidations += 1;
  }

  /** The next reconciliation reads the rules again. */
  invalidateRules(): void {
    this.#mustReadRules = true;
  }

  /** Reconciles once; resolves with what failed. Calls must not overlap. */
  async run({ desired, syncRules, isLast }: ReconcileRequest): Promise<Problem[]> {
    const { kernel, clock } = this.#options;
    const invalidations = this.#invalidations;
    const problems: Problem[] = [];
    const attempt = async (what: () => Promise<void>): Promise<void> => {
      try {
        await what();
      } catch (error) {
        problems.push({ message: messageOf(error) });
      }
    };
    const isDue = (lastMs: number) => clock.monotonicMs() - lastMs >= periodMs;
    const readsRules = this.#mustReadRules || isDue(this.#rulesReadAtMs);
    if (readsRules) this.#rulesReadAtMs = clock.monotonicMs();
    this.#mustReadRules = false;
    if (this.isStale) this.#cached = undefined;
    if (this.#cached === undefined) {
      this.#readAtMs = clock.monotonicMs();
      this.#engineBridges = undefined;
      await attempt(async () => {
        const paths = hostSettingsOf(desired).keys();
        await this.#sysctlBackup.save(paths, (unknown) => kernel.settings(unknown));
        await this.#reconcileBridges(desired, problems);
      });
    }
    await syncRules(readsRules).catch((error: unknown) => {
      problems.push({
        message: `the rules of the networks can't be loaded: ${messageOf(error)}`,
        preventsUse: true,
      });
    });
    await this.#reconcileWithoutRules(desired, invalidations, isLast).catch(async (error: unknown) => {
      const links = linksOf(desired, this.#presentBridges, this.#parts.planOptions());
      const explained = await vxlanFailures(kernel, desired, links, messageOf(error)).catch(() => []);
      problems.push(...(explained.length > 0 ? explained : [{ message: messageOf(error) }]));
    });
    return problems;
  }

  /** The actual state now, rules included. */
  async look(desired: DesiredDataPlane): Promise<ActualDataPlane> {
    const found = await readActual(this.#options.kernel, desired, this.#sysctlBackup.values);
    return withOrphanBridges(found, desired, this.#engineBridges);
  }

  /**
   * Restores the iptables chains that `message`, an error of the engine, names as missing. Whether it
   * restored any: then the engine's request can be retried.
   */
  restoreEngineChains(message: string): Promise<boolean> {
    return restoreEngineChains(this.#options.kernel, message, this.#options.log);
  }

  async #reconcileWithoutRules(
    desired: DesiredDataPlane,
    invalidations: number,
    isLast: boolean,
  ): Promise<void> {
    const { kernel, log } = this.#options;
    const { rules, keyring, planOptions } = this.#parts;
    const allowed = rules.allowed(desired);
    const found = this.#cached ?? (await readActualWithoutRules(kernel, desired, this.#sysctlBackup.values));
    const canRestoreSettings = isLast || hasNoOther(this.#engineBridges, desired);
    const priorSettings = canRestoreSettings ? this.#sysctlBackup.values : new Map<string, string>();
    const actual = { ...withOrphanBridges(found, desired, this.#engineBridges), priorSettings };
    this.#presentBridges = actual.bridges;
    const operations = planWithoutRules(allowed, actual, planOptions());
    this.#cached = undefined;
    await executePlan(kernel, operations, keyring);
    if (canRestoreSettings) await this.#sysctlBackup.keepOnly(hostSettingsOf(desired));
    if (operations.length > 0) log.debug({ operations: operations.length }, 'data plane reconciled');
    if (invalidations === this.#invalidations) this.#cached = this.#resultOf(allowed, actual);
  }

  async #reconcileBridges(desired: DesiredDataPlane, problems: Problem[]): Promise<void> {
    const { networks } = this.#options;
    const ids = new Set(desired.networks.map(({ id }) => id));
    for (const id of this.#engineNames.keys()) if (!ids.has(id)) this.#engineNames.delete(id);
    for (const network of desired.networks) {
      try {
        const onProblem = (message: string) => problems.push({ networkId: network.id, message });
        this.#engineNames.set(network.id, await this.#ensureNetwork(network, onProblem));
      } catch (error) {
        const isRefused = !isShoalError(error, 'unavailable');
        const message = refusalMessage(network.name, error);
        problems.push({ networkId: network.id, message, isRefused, preventsUse: isRefused });
      }
    }
    this.#engineBridges = await networks.pruneOverlays(ids);
  }

  /**
   * The name of the engine's network for `network`. Each iptables chain that the engine reports as missing is
   * restored and the request retried.
   */
  async #ensureNetwork(network: DesiredNetwork, onProblem: (message: string) => void): Promise<string> {
    const { kernel, networks } = this.#options;
    for (let attempt = 0; ; attempt += 1) {
      let hasCreatedBridge = false;
      try {
        return await networks.ensureOverlay(network, onProblem, async () => {
          hasCreatedBridge = network.isIngress && (await createIngressBridge(kernel, network));
        });
      } catch (error) {
        // An engine that did not answer may still create the network.
        if (hasCreatedBridge && !isShoalError(error, 'unavailable')) {
          await kernel.ip([`link delete ${bridgeName(network)}`]).catch(() => {}); // The engine may have deleted it.
        }
        if (attempt === maxRestoredChains || !(await this.#staleNetworks.recover(error))) throw error;
      }
    }
  }

  /** The kernel's state after a plan for `desired` was executed on `actual` without an error. */
  #resultOf(allowed: DesiredDataPlane, actual: StateWithoutRules): StateWithoutRules {
    const options = this.#parts.planOptions();
    return {
      ...actual,
      bridges: new Set([...actual.bridges].filter((bridge) => !actual.orphans?.has(bridge))),
      holders: new Set(allowed.networks.length === 0 ? [] : actual.holders),
      links: linksOf(allowed, actual.bridges, options),
      tunnels: tunnelsOf(allowed, options.keys ?? []),
      settings: settingsOf(allowed, actual.bridges),
      hairpins: new Map([...actual.hairpins].map(([port]) => [port, true])),
      priorSettings: this.#sysctlBackup.values,
      firewalls: {},
    };
  }
}
