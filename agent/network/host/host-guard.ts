/**
 * Refuses networks that would harm this host. In: the desired state from the managers, and the host's addresses, routes and
 * resolvers. Out: the state without the refused networks, the reasons, and the host's networks for the managers.
 */
import type { EndpointsHostNetwork } from '../../../proto/generated/shoal/v1/EndpointsHostNetwork.ts';
import type { RepairRecorder } from '../../../proto/objects/self-tests.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { ClockAndLog, Timer } from '../../../proto/runtime/runtime.ts';
import { bridgeName, type DesiredDataPlane, type DesiredNetwork } from '../desired-state.ts';
import type { Kernel } from '../kernel/kernel.ts';
import type { Problem } from '../network-readiness.ts';
import { type HostListing, readHost } from './host-listing.ts';
import { bridgeAddressCommands, isDamaged, subnetRefusal, wrongMacs } from './subnet-refusal.ts';

/** Route changes within this time are handled together, because bringing an interface up changes several routes. */
const gatherMs = 1_000;

export interface HostGuardOptions extends ClockAndLog {
  readonly kernel: Kernel;
  /** Returns the managers' addresses as host:port. A network's subnet must not contain any of these addresses. */
  readonly managers?: (() => readonly string[]) | undefined;
  readonly repairs?: RepairRecorder | undefined;
}

export class HostGuard {
  readonly #options: HostGuardOptions;
  #host: HostListing | undefined;
  /** The networks that were last checked. Undefined when the host's state has been read again since that check. */
  #judged: readonly DesiredNetwork[] | undefined;
  #accepted: readonly DesiredNetwork[] = [];
  /** Network id → why it is refused. */
  #refusals: ReadonlyMap<string, string> = new Map();
  #timer: Timer | undefined;

  constructor(options: HostGuardOptions) {
    this.#options = options;
  }

  /** Reads the host's addresses and routes. A failure is logged, and the previous listing is kept. */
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

  /** To be called when the kernel reports a route change. Soon reads the host's addresses and routes again, and calls `onChange` if they have changed. */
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

  /** Returns `wanted` without the refused networks. The same array of networks is returned as long as its items don't change. */
  accept(wanted: DesiredDataPlane): DesiredDataPlane {
    if (wanted.networks !== this.#judged) this.#judge(wanted.networks);
    return wanted.networks === this.#accepted ? wanted : { ...wanted, networks: this.#accepted };
  }

  /** Removes the addresses from the bridges of refused networks, and restores the addresses of accepted networks. */
  async updateBridges(): Promise<Problem[]> {
    const commands = this.#host && bridgeAddressCommands(this.#judged ?? [], this.#refusals, this.#host);
    try {
      await this.#options.kernel.ip(commands ?? []);
      for (const [bridge, mac] of this.#host ? wrongMacs(this.#accepted, this.#host) : [])
        await this.#setMac(bridge, mac);
      if (this.#accepted.some((network) => isDamaged(this.#host?.bridges.get(bridgeName(network)))))
        this.#options.repairs?.record('interfaces');
      return [];
    } catch (error) {
      return [{ message: messageOf(error) }];
    }
  }

  /** The kernel must announce the change, or containers and other nodes would keep sending to the old address. */
  async #setMac(bridge: string, mac: string): Promise<void> {
    const { kernel } = this.#options;
    const paths = [`net/ipv4/conf/${bridge}/arp_notify`, `net/ipv6/conf/${bridge}/ndisc_notify`];
    await kernel.set(new Map([...(await kernel.settings(paths)).keys()].map((path) => [path, '1'])));
    await kernel.ip([`link set ${bridge} address ${mac}`]);
  }

  get refusals(): Problem[] {
    return [...this.#refusals].map(([networkId, message]) => ({ networkId, message, blocksTasks: true }));
  }

  /** The host's networks to report to the managers. Empty until they have been read. */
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
      const reason = host && subnetRefusal(network, host, managers);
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
