/**
 * Tracks which networks are ready and resolves those that wait for one. In: the results of reconciliations.
 * Out: each network as a task's container is attached to it, as soon as it is ready; after a timeout, why it
 * is not.
 */
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';
import {
  bridgeName,
  type DesiredDataPlane,
  type DesiredNetwork,
  nameserversOf,
  type ReadyNetwork,
} from './desired-state.ts';

/** How long a task waits for its network, which the managers may not have sent yet. */
const networkTimeoutMs = 15_000;

/** What failed, and for which network; without a network it concerns the node. */
export interface Problem {
  readonly message: string;
  readonly networkId?: string;
  /** The engine rejected the request, as opposed to not answering. */
  readonly isRefused?: boolean;
  /** The network does not work, or without `networkId` none does: no container is attached to it. */
  readonly preventsUse?: boolean;
  /** Since when it does not work; monotonic. */
  readonly sinceMs?: number;
  /** Waiting is not expected to help: the managers place tasks elsewhere. */
  readonly blocksTasks?: boolean;
}

interface Waiting {
  readonly resolve: (ready: ReadyNetwork) => void;
  readonly reject: (error: ShoalError) => void;
  readonly timer: Timer;
}

export class NetworkReadiness {
  readonly #clock: Clock;
  readonly #reasonOf: (id: string) => ShoalError;
  readonly #waiting = new Map<string, Set<Waiting>>();
  readonly #ready = new Map<string, ReadyNetwork>();
  readonly #desired: (id: string) => DesiredNetwork | undefined;

  /**
   * `desired`: the network of an id in the newest state; `reasonOf`: the reason why a network is not ready
   * yet.
   */
  constructor(
    clock: Clock,
    desired: (id: string) => DesiredNetwork | undefined,
    reasonOf: (id: string) => ShoalError,
  ) {
    this.#clock = clock;
    this.#desired = desired;
    this.#reasonOf = reasonOf;
  }

  /** The network, once it is ready. Errors: those of `reasonOf`. */
  wait(id: string): Promise<ReadyNetwork> {
    const ready = this.#currentNetwork(id);
    if (ready !== undefined) return Promise.resolve(ready);
    return new Promise((resolve, reject) => {
      const set = this.#waiting.get(id) ?? new Set();
      this.#waiting.set(id, set);
      const timer = this.#clock.after(networkTimeoutMs, () => {
        set.delete(waiting);
        reject(this.#reasonOf(id));
      });
      const waiting: Waiting = { resolve, reject, timer };
      set.add(waiting);
    });
  }

  /**
   * To be called after each reconciliation. `names`: network id → the engine's name for it; `bridges`: those
   * that exist; `problems`: what failed.
   */
  settle(
    desired: DesiredDataPlane,
    names: ReadonlyMap<string, string>,
    bridges: ReadonlySet<string>,
    problems: readonly Problem[] = [],
  ): void {
    for (const network of desired.networks) {
      if (problems.some((problem) => problem.preventsUse && concerns(problem, network.id))) {
        this.#ready.delete(network.id);
        continue;
      }
      const name = names.get(network.id);
      if (name === undefined || !bridges.has(bridgeName(network))) continue;
      this.#ready.set(network.id, { name, nameservers: nameserversOf(network), gateways: network.gateways });
    }
    for (const id of this.#ready.keys()) {
      if (desired.networks.some((network) => network.id === id)) continue;
      this.#ready.delete(id);
    }
    for (const [id, set] of this.#waiting) {
      const ready = this.#currentNetwork(id);
      if (ready === undefined) continue;
      this.#waiting.delete(id);
      for (const { resolve, timer } of set) {
        timer.cancel();
        resolve(ready);
      }
    }
  }

  /**
   * The network, if it is ready with this node's present addresses. One that was removed and created again
   * has others, and a container with the former ones would send DNS queries to an address that no longer
   * answers, for its whole lifetime.
   */
  #currentNetwork(id: string): ReadyNetwork | undefined {
    const ready = this.#ready.get(id);
    const desired = this.#desired(id);
    if (ready === undefined || desired === undefined) return undefined;
    return ready.gateways.join() === desired.gateways.join() ? ready : undefined;
  }

  /** No network is ready until a reconciliation has found it working again. */
  suspend(): void {
    this.#ready.clear();
  }

  /** Rejects everyone who waits. */
  refuse(error: ShoalError): void {
    for (const set of this.#waiting.values()) {
      for (const { reject, timer } of set) {
        timer.cancel();
        reject(error);
      }
    }
    this.#waiting.clear();
  }
}

function concerns({ networkId }: Problem, id: string): boolean {
  return networkId === undefined || networkId === id;
}

/**
 * Why a network is not ready: 'failed-precondition' when it is refused or keeps failing, so that waiting on this node
 * does not help, else 'unavailable'. The error's details name the network.
 */
export function whyNotReady(id: string, desired: DesiredDataPlane, problems: readonly Problem[]): ShoalError {
  const details = { network: id };
  const refusals = problems.filter((one) => concerns(one, id) && (one.isRefused || one.blocksTasks));
  if (refusals.length > 0) {
    const words = refusals.map(({ message }) => message).join('; ');
    const which = refusals.some(({ networkId }) => networkId === id) ? 'it' : 'an overlay network';
    return new ShoalError('failed-precondition', `${words}; no task on ${which} can run on this node`, {
      details,
    });
  }
  const known = desired.networks.find((network) => network.id === id);
  if (known === undefined) {
    const words = `this node has not received network ${id} from the managers yet`;
    return new ShoalError('unavailable', words, { details });
  }
  const reasons = problems.map(({ message }) => message).join('; ') || 'it is being created';
  const words = `network ${known.name} is not ready on this node: ${reasons}`;
  return new ShoalError('unavailable', words, { details });
}
