/**
 * Keeps the rules of one node in sync, separately from the rest of its data plane, because a change of
 * endpoints must be programmed soon, even while the engine and the interfaces are busy. In: the desired
 * state. Out: ports reserved, rules replaced in one transaction, and a proxy for the ports that rules can't
 * serve; ports that another program has are left out. One change runs at a time. While the programmed rules
 * are known only the differences are worked out, otherwise they are read from the kernel.
 */

import pLimit from 'p-limit';
import { dnsServerPort } from '../../../proto/options/ports.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { type DesiredDataPlane, type HostPort, nameserversOf, portKey, portName } from '../desired-state.ts';
import type { Kernel } from '../kernel/kernel.ts';
import { type ClosedPorts, PortReservations } from '../proxy/port-reservations.ts';
import { bothFamilies, isProxied, type ListeningPort, proxiedPortsOfMesh } from '../proxy/proxied-ports.ts';
import { TcpProxy } from '../proxy/tcp-proxy.ts';
import { ruleChanges } from '../reconcile-plan.ts';
import { deleteFlowsToHost, deleteUnredirectedQueries } from './conntrack.ts';
import { type KernelCounters, readKernelCounters } from './kernel-counters.ts';
import { parseRuleset, rulesetCommands } from './nft-syntax.ts';
import { type RulesetOptions, rulesetOf } from './ruleset.ts';

/** Parameters of `nft` for a listing in the form in which the rules are generated. */
export const listRuleset: readonly string[] = ['-nn', '-s', 'list', 'ruleset'];

/** After so many attempts that other changes interrupted, the kernel is read while all other changes wait. */
const maxReads = 5;

/** The kernel's ruleset, and the value of #turns when it was read. */
interface Listing {
  readonly text: string;
  readonly turn: number;
}

export class RuleSync {
  readonly #kernel: Kernel;
  readonly #options: () => RulesetOptions;
  readonly #ports = new PortReservations();
  readonly #proxy: TcpProxy;
  /** The state whose rules are programmed; undefined: not known. */
  #programmedState: DesiredDataPlane | undefined;
  #closed: ClosedPorts = new Map();
  #refused: ReadonlyMap<string, string> = new Map();
  readonly #inTurn = pLimit(1);
  /** Counts the starts and ends of changes, to detect one that happened in between. */
  #turns = 0;

  constructor(kernel: Kernel, clock: Clock, options: () => RulesetOptions) {
    this.#kernel = kernel;
    this.#proxy = new TcpProxy(clock, bothFamilies);
    this.#options = options;
  }

  /** The state whose rules are programmed; undefined: not known. */
  get programmed(): DesiredDataPlane | undefined {
    return this.#programmedState;
  }

  /** The published ports that the proxy listens on. */
  get proxied(): ReadonlyMap<string, ListeningPort> {
    return this.#proxy.listening;
  }

  /** The sum of the kernel's and the proxy's counters. */
  async figures(): Promise<KernelCounters> {
    const { connections, drops, ...rest } = await readKernelCounters(this.#kernel);
    const { passedOn, refused } = this.#proxy.figures;
    return {
      ...rest,
      connections: { ...connections, published_port: connections.published_port + passedOn },
      drops: { ...drops, refused: drops.refused + refused },
    };
  }

  /** Published ports that can't be used on this host, by portKey, and why. */
  get refusedPorts(): ReadonlyMap<string, string> {
    return this.#refused;
  }

  /** Whether a port is refused, or waits for an address that the host may get later. */
  get hasClosedPorts(): boolean {
    return this.#closed.size > 0;
  }

  /**
   * Programs the rules of the state that `desired` returns when it is this change's turn; resolves with that
   * state. `readsKernel`: compare with the kernel's rules, even if the programmed ones are known. Rejects
   * with 'unavailable'.
   */
  async sync(desired: () => DesiredDataPlane, readsKernel: boolean): Promise<DesiredDataPlane> {
    for (let reads = 1; ; reads += 1) {
      // Reading a large ruleset takes long, so other changes continue meanwhile.
      const listing = readsKernel ? await this.#readRuleset() : undefined;
      const state = await this.#inTurn(() =>
        // A change in between makes the listing useless. The last attempt reads it again within its turn,
        // which delays all other changes.
        listing === undefined || this.#isCurrent(listing) || reads === maxReads
          ? this.#program(desired(), listing)
          : undefined,
      );
      if (state !== undefined) return state;
    }
  }

  /**
   * Retries the ports that are closed. Whether one is open now: then the rules must be synced again.
   */
  retryPorts(): Promise<boolean> {
    return this.#inTurn(async () => {
      const isOneFree = await this.#ports.retry();
      return (await this.#proxy.retry()) || isOneFree;
    });
  }

  /** Whether nothing was changed since the listing was read. */
  #isCurrent(listing: Listing): boolean {
    return listing.turn === this.#turns;
  }

  async #readRuleset(): Promise<Listing> {
    const turn = this.#turns;
    return { text: await this.#kernel.run('nft', listRuleset), turn };
  }

  /** `listing`: the kernel's ruleset; undefined: it is read only if the programmed rules are not known. */
  async #program(desired: DesiredDataPlane, listing: Listing | undefined): Promise<DesiredDataPlane> {
    this.#closed = await this.#takePorts(desired);
    this.#refused = new Map([...this.#closed].flatMap(([key, why]) => (why ? [[key, why]] : [])));
    const allowed = this.allowed(desired);
    const programmed = listing === undefined ? this.#programmedState : undefined;
    const options = this.#options();
    let commands: readonly string[];
    if (programmed === undefined) {
      const { text } = listing && this.#isCurrent(listing) ? listing : await this.#readRuleset();
      commands = rulesetCommands(parseRuleset(text), rulesetOf(allowed, options));
    } else {
      commands = ruleChanges(programmed, allowed, options);
    }
    this.#programmedState = undefined;
    if (commands.length > 0) {
      this.#turns += 1;
      // A listing that is read during the change may be from before or after it.
      await this.#kernel.nft(commands).finally(() => {
        this.#turns += 1;
      });
    }
    this.#programmedState = allowed;
    if (commands.length > 0) this.#onPublished(programmed, allowed);
    return desired;
  }

  /** `before`: undefined when the rules may have been missing. Later changes don't wait for this. */
  #onPublished(before: DesiredDataPlane | undefined, after: DesiredDataPlane): void {
    const had = new Set(before && udpPortsOf(before).map(portKey));
    const added = udpPortsOf(after).flatMap((port) => (had.has(portKey(port)) ? [] : port.publishedPort));
    // Without the tool, such flows end when their sender pauses.
    deleteFlowsToHost(this.#kernel, added).catch(() => {});
    if (before !== undefined) return;
    deleteUnredirectedQueries(this.#kernel, after.networks.flatMap(nameserversOf)).catch(() => {});
  }

  /**
   * Lets the proxy listen on its ports and reserves the others; resolves with those that can't be used, and
   * why.
   */
  async #takePorts(desired: DesiredDataPlane): Promise<ClosedPorts> {
    const isDnsPort = ({ publishedPort }: HostPort) => publishedPort === dnsServerPort;
    const dnsPorts = desired.services.flatMap(({ ports }) => ports.filter(isDnsPort));
    const forRules = desired.services.flatMap((service) =>
      service.ports.filter((port) => !isProxied(service, port) && !isDnsPort(port)),
    );
    const forProxy = new Map(
      [...proxiedPortsOfMesh(desired, this.#options().nodeId)].filter(([, port]) => !isDnsPort(port)),
    );
    // A port that moves between the two must first be released.
    this.#ports.keepOnly(forRules);
    const ofProxy = await this.#proxy.take(forProxy);
    const closed = new Map([...(await this.#ports.reserve(forRules)), ...ofProxy]);
    for (const port of dnsPorts) closed.set(portKey(port), dnsPortMessage(port));
    return closed;
  }

  /** Resolves when the proxy no longer tries to connect to a target that was removed. */
  settled(): Promise<void> {
    return this.#proxy.settled();
  }

  /** `desired` without the ports that can't be used. */
  allowed(desired: DesiredDataPlane): DesiredDataPlane {
    const isRefused = (port: HostPort) => this.#closed.has(portKey(port));
    if (this.#closed.size === 0) return desired;
    const services = desired.services.map((service) =>
      service.ports.some(isRefused)
        ? { ...service, ports: service.ports.filter((port) => !isRefused(port)) }
        : service,
    );
    return { ...desired, services };
  }

  /** Leaves the rules in place, releases the ports and ends the proxy's connections. */
  async stop(): Promise<void> {
    await this.#inTurn(() => {});
    this.#ports.stop();
    this.#proxy.stop();
  }
}

function udpPortsOf({ services }: DesiredDataPlane): HostPort[] {
  return services.flatMap(({ ports }) => ports.filter(({ protocol }) => protocol === 'udp'));
}

function dnsPortMessage(port: HostPort): string {
  return `${portName(port)} is used by the DNS server of this node: publish another port`;
}
