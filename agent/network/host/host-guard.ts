/**
 * Keeps networks away from a host that they would harm. In: the state that the managers want, and the host's addresses,
 * routes and resolvers, which it reads. Out: the state without the refused networks, the reasons, and the host's
 * networks for the managers.
 */
import type { EndpointsHostNetwork } from '../../../proto/generated/shoal/v1/EndpointsHostNetwork.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Clock, Log, Timer } from '../../../proto/runtime/runtime.ts';
import type { DesiredDataPlane, DesiredNetwork } from '../desired-state.ts';
import type { Kernel } from '../kernel/kernel.ts';
import type { Problem } from '../network-readiness.ts';
import { type HostListing, readHost } from './host-listing.ts';
import { bridgeAddressCommands, refusalOf } from './subnet-refusal.ts';

/** An interface that comes up changes several routes. */
const gatherMs = 1_000;

export interface HostGuardOptions {
  readonly kernel: Kernel;
  readonly clock: Clock;
  readonly log: Log;
  /** The managers' addresses as host:port. */
  readonly managers?: (() => readonly string[]) | undefined;
}

export class HostGuard {
  readonly #options: HostGuardOptions;
  #host: HostListing | undefined;
  /** The networks that were judged last; undefined: the host was read since then. */
  #judged: readonly DesiredNetwork[] | undefined;
  #accepted: readonly DesiredNetwork[] = [];
  /** Network id → why it is refused. */
  #refusals: ReadonlyMap<string, string> = new Map();
  #timer: Timer | undefined;

  constructor(options: HostGuardOptions) {
    this.#options = options;
  }

  /** Reads the host. After a failure, which is logged, the previous listing stays. */
  async read(): Promise<void> {
    try {
      this.#host = await readHost(this.#options.kernel);
      this.#judged = undefined;
    } catch (error) {
      this.#options.log.warn(
        { reason: messageOf(error) },
        'the addresses and routes of the host can’t be read',
      );
    }
  }

  /** The kernel reported a route: reads the host soon, and calls `onChange` if its networks differ. */
  onRoute(onChange: () => void): void {
    this.#timer ??= this.#options.clock.after(gatherMs, async () => {
      const before = JSON.stringify(this.#host?.networks);
      this.#timer = undefined;
      await this.read();
      if (JSON.stringify(this.#host?.networks) !== before) onChange();
    });
  }

  stop(): void {
    this.#timer?.cancel();
  }

  /** `wanted` without the refused networks. Its list of networks is the same object as long as it has the same items. */
  accept(wanted: DesiredDataPlane): DesiredDataPlane {
    if (wanted.networks !== this.#judged) this.#judge(wanted.networks);
    return wanted.networks === this.#accepted ? wanted : { ...wanted, networks: this.#accepted };
  }

  /** Removes the addresses from the bridges of refused networks, and restores those of accepted ones. */
  async updateBridges(): Promise<Problem[]> {
    const commands = this.#host && bridgeAddressCommands(this.#judged ?? [], this.#refusals, this.#host);
    try {
      await this.#options.kernel.ip(commands ?? []);
      return [];
    } catch (error) {
      return [{ message: messageOf(error) }];
    }
  }

  /** A problem for each refused network. */
  get refusals(): Problem[] {
    return [...this.#refusals].map(([networkId, message]) => ({ networkId, message, blocksTasks: true }));
  }

  /** The host's networks for a report; empty until they are known. */
  get reported(): EndpointsHostNetwork[] {
    return (this.#host?.networks ?? []).map(({ Kind, Address, Device = '' }) => ({
      kind: Kind,
      address: Address,
      device: Device,
    }));
  }

  #judge(networks: readonly DesiredNetwork[]): void {
    const host = this.#host;
    const managers = (this.#options.managers?.() ?? []).map((one) => one.replace(/^\[|\]?:\d+$/g, ''));
    const refusals = new Map<string, string>();
    for (const network of networks) {
      const reason = host && refusalOf(network, host, managers);
      if (reason === undefined) continue;
      refusals.set(network.id, reason);
      if (!this.#refusals.has(network.id))
        this.#options.log.warn({ reason }, 'a network conflicts with the addresses or routes of this host');
    }
    const accepted = refusals.size === 0 ? networks : networks.filter(({ id }) => !refusals.has(id));
    const isSame =
      accepted.length === this.#accepted.length && accepted.every((one, at) => one === this.#accepted[at]);
    if (!isSame) this.#accepted = accepted;
    this.#refusals = refusals;
    this.#judged = networks;
  }
}
