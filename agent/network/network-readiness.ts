/**
 * Tracks which networks are ready, and wakes the callers that wait for them. In: the results of reconciliations. Out: the details for attaching a
 * container to a ready network, or an error when the network is not ready in time.
 */
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';
import { bridgeName, type DesiredDataPlane, nameserversOf, type ReadyNetwork } from './desired-state.ts';

/** How long a task waits for its network, which the managers may not have sent yet. */
const networkTimeoutMs = 15_000;

/** A failure and the network that it affects. A problem without a network affects the whole node. */
export interface Problem {
  readonly message: string;
  readonly networkId?: string;
  /** Whether the engine rejected the request, as opposed to not answering. */
  readonly isRefused?: boolean;
  /** Whether the network is unusable, so that no container is attached to it. Without `networkId`, this applies to all networks. */
  readonly preventsUse?: boolean;
  /** The monotonic time at which the network stopped working. */
  readonly sinceMs?: number;
  /** Whether the managers should place tasks on other nodes, because waiting is not expected to help. */
  readonly blocksTasks?: boolean;
}

interface Waiting {
  readonly resolve: (ready: ReadyNetwork) => void;
  readonly reject: (error: ShoalError) => void;
  readonly timer: Timer;
}

export class NetworkReadiness {
  readonly #clock: Clock;
  readonly #desired: () => DesiredDataPlane;
  readonly #problems: () => readonly Problem[];
  readonly #waiting = new Map<string, Set<Waiting>>();
  readonly #ready = new Map<string, ReadyNetwork>();

  constructor(clock: Clock, desired: () => DesiredDataPlane, problems: () => readonly Problem[]) {
    this.#clock = clock;
    this.#desired = desired;
    this.#problems = problems;
  }

  /** Resolves with the network once it is ready. Rejects with the error of `whyNotReady`. */
  wait(id: string): Promise<ReadyNetwork> {
    const ready = this.#currentNetwork(id);
    if (ready !== undefined) return Promise.resolve(ready);
    return new Promise((resolve, reject) => {
      const set = this.#waiting.get(id) ?? new Set();
      this.#waiting.set(id, set);
      const timer = this.#clock.after(networkTimeoutMs, () => {
        set.delete(waiting);
        reject(whyNotReady(id, this.#desired(), this.#problems()));
      });
      const waiting: Waiting = { resolve, reject, timer };
      set.add(waiting);
    });
  }

  /** To be called before each reconciliation, which removes the other networks even if a container asks for one meanwhile. */
  keepOnly({ networks }: DesiredDataPlane): void {
    for (const id of this.#ready.keys())
      if (!networks.some((network) => network.id === id)) this.#ready.delete(id);
  }

  /**
   * To be called after each reconciliation. `names` maps network ids to the engine's names, `bridges` are the existing bridges,
   * and `problems` are the failures.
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
   * Returns the network if it is ready and has this node's current addresses. The addresses change when a network is recreated. A container with the old
   * addresses would send its DNS queries to a dead address for its whole lifetime.
   */
  #currentNetwork(id: string): ReadyNetwork | undefined {
    const ready = this.#ready.get(id);
    const desired = this.#desired().networks.find((network) => network.id === id);
    if (ready === undefined || desired === undefined) return undefined;
    return ready.gateways.join() === desired.gateways.join() ? ready : undefined;
  }

  /** Marks all networks as not ready until a reconciliation finds them working again. */
  suspend(): void {
    this.#ready.clear();
  }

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
 * Returns the error that explains why a network is not ready. The code is 'failed-precondition' when the network is refused or
 * keeps failing, so that waiting on this node won't help, and otherwise 'unavailable'. The error's details name the network.
 */
function whyNotReady(id: string, desired: DesiredDataPlane, problems: readonly Problem[]): ShoalError {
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
