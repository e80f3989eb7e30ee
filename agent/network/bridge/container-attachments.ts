import pLimit from 'p-limit';
import type { Attachment } from '../../../proto/generated/shoal/v1/Attachment.ts';
import type { AttachmentRequest } from '../../../proto/generated/shoal/v1/AttachmentRequest.ts';
import { isErrorCode, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Runtime, Timer } from '../../../proto/runtime/runtime.ts';
import { contains, hostOf, parseAddress, parseSubnet } from '../../../proto/syntax/ip-address.ts';
import type { AddressedContainer } from '../../engine/engine.ts';
import type { DesiredDataPlane, ReadyNetwork } from '../desired-state.ts';
import type { LocalContainer } from '../dns/dns-zone.ts';

const answerTimeoutMs = 10_000;
const checkEveryMs = 10_000;
/** The time allowed for creating the container after the managers have responded. */
const creationTimeoutMs = 120_000;
const idBytes = 12;
const shortIdLength = 12;

export interface AttachmentsOptions extends Runtime {
  /** Resolves with the network once it is ready on this node. Throws 'unavailable'. */
  readonly ready: (networkId: string) => Promise<Omit<ReadyNetwork, 'gateways'>>;
  /** Called when the list of requests has changed. */
  readonly onChange: () => void;
  /** Returns the addresses, without prefix length, that the engine's containers have or will get back when they start. */
  readonly addressesInUse: () => Promise<ReadonlySet<string>>;
  readonly containersAt: (addresses: ReadonlySet<string>) => Promise<readonly AddressedContainer[]>;
  /** Gets the attached containers by their IDs, for DNS. */
  readonly onContainers: (containers: ReadonlyMap<string, LocalContainer>) => Promise<void>;
}

/** A network attachment for one standalone container. */
export interface ContainerNetwork extends Omit<ReadyNetwork, 'gateways'> {
  /** The container's addresses, in CIDR form. */
  readonly addresses: readonly string[];
  /** To be called once the container exists. The container then keeps its addresses until it is removed. Resolves when its DNS works. */
  made(): Promise<void>;
  /** To be called when the container was not created. */
  release(): void;
}

interface Pending {
  request: AttachmentRequest;
  networkId: string;
  sinceMs: number;
  addresses: readonly string[];
  isSeen: boolean;
  respond?: ((response: Attachment) => void) | undefined;
}

export class AttachmentRequests {
  readonly #options: AttachmentsOptions;
  readonly #pending = new Map<string, Pending>();
  #isRestored = false;
  /** Whether containers were attached or removed since the container names were last read. */
  #areNamesStale = false;
  readonly #inTurn = pLimit(1);
  #timer: Timer | undefined;

  constructor(options: AttachmentsOptions) {
    this.#options = options;
  }

  /** Checks periodically which containers still exist. */
  start(): void {
    this.#timer = this.#options.clock.after(checkEveryMs, () => {
      void this.look()
        .then(() => this.#readNames())
        .finally(() => {
          if (this.#timer !== undefined) this.start();
        });
    });
  }

  stop(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
  }

  /** Returns the requests to send to the managers. After the agent starts, the result is undefined until the managers have responded once. */
  requests(): AttachmentRequest[] | undefined {
    return this.#isRestored ? [...this.#pending.values()].map(({ request }) => request) : undefined;
  }

  /** Returns the assigned addresses, without prefix length. Like `requests`, it is undefined until the managers have responded once. */
  addresses(): ReadonlySet<string> | undefined {
    if (!this.#isRestored) return undefined;
    return new Set([...this.#pending.values()].flatMap(({ addresses }) => addresses.map(hostOf)));
  }

  /**
   * Requests addresses on a network (id or name) for a container with the DNS names `names`. `chosen` are the user's addresses, if any. Throws 'not-found' when the network
   * doesn't exist, 'permission-denied' when it is not attachable, 'unavailable' when no manager answers, or the managers' error.
   */
  async attach(
    network: string,
    names: readonly string[],
    chosen: readonly string[] = [],
  ): Promise<ContainerNetwork> {
    const { clock, random, ready, onChange } = this.#options;
    const holder = chosen.length > 0 ? await this.#holderOf(network, chosen) : undefined;
    if (holder) return this.#share(...holder, chosen);
    const id = Buffer.from(random.bytes(idBytes)).toString('hex');
    const response = await new Promise<Attachment>((resolve, reject) => {
      const timer = clock.after(answerTimeoutMs, () => {
        this.#release(id);
        const message = `no manager assigned an address to the container on network ${network} within ${answerTimeoutMs / 1000} s`;
        reject(new ShoalError('unavailable', message));
      });
      const respond = (response: Attachment): void => {
        timer.cancel();
        resolve(response);
      };
      const request = {
        id,
        network,
        names: [...names],
        ...(chosen.length > 0 && { addresses: [...chosen] }),
      };
      const sinceMs = clock.monotonicMs();
      this.#pending.set(id, { request, networkId: '', sinceMs, addresses: [], isSeen: false, respond });
      onChange();
    });
    try {
      if (response.problem) {
        const code = response.problem_code ?? '';
        throw new ShoalError(isErrorCode(code) ? code : 'failed-precondition', response.problem);
      }
      const { name, nameservers } = await ready(response.network_id ?? '');
      return {
        name,
        nameservers,
        addresses: response.addresses ?? [],
        made: () => this.#markSeen(id),
        release: () => this.#release(id),
      };
    } catch (error) {
      this.#release(id);
      throw error;
    }
  }

  /** Returns the attachment of this node that has one of the addresses. */
  async #holderOf(network: string, chosen: readonly string[]): Promise<[string, Pending] | undefined> {
    // Its container may just have been removed.
    await this.look();
    return [...this.#pending].find(
      ([, { networkId, addresses }]) =>
        networkId === network && chosen.some((one) => hasAll(addresses, [one])),
    );
  }

  /**
   * Compose and Portainer create a container's successor before they remove it, so both have the address for a while. The engine runs only one of
   * them at a time.
   */
  async #share(id: string, pending: Pending, chosen: readonly string[]): Promise<ContainerNetwork> {
    if (!hasAll(pending.addresses, chosen)) {
      const held = pending.addresses.map(hostOf).join(' and ');
      throw new ShoalError(
        'conflict',
        `another container of this node has ${held}, and can pass on only both addresses: remove that container first, for example with "docker compose down"`,
      );
    }
    pending.isSeen = false;
    pending.sinceMs = this.#options.clock.monotonicMs();
    const { name, nameservers } = await this.#options.ready(pending.networkId);
    return {
      name,
      nameservers,
      addresses: pending.addresses,
      made: () => this.#markSeen(id),
      release: () => {},
    };
  }

  /** Handles the managers' responses. The list covers every request that the managers know of. */
  answered(responses: readonly Attachment[]): void {
    for (const response of responses) {
      const { id = '', network_id: network = '', addresses = [], problem = '' } = response;
      if (!this.#isRestored && !this.#pending.has(id) && addresses.length > 0) {
        const sinceMs = this.#options.clock.monotonicMs();
        const request = { id, network, names: [] };
        this.#pending.set(id, { request, networkId: network, sinceMs, addresses, isSeen: true });
      }
      const pending = this.#pending.get(id);
      if (pending === undefined) continue;
      pending.addresses = addresses;
      pending.networkId = network;
      if (addresses.length === 0 && problem === '') continue;
      pending.respond?.(response);
      pending.respond = undefined;
    }
    if (this.#isRestored) return;
    this.#isRestored = true;
    this.#options.onChange();
    this.#areNamesStale = true;
    void this.#readNames();
  }

  /** Drops a request when no container uses its addresses. If the engine doesn't answer, all requests are kept. */
  async look(): Promise<void> {
    const { clock, log, addressesInUse } = this.#options;
    if (this.#pending.size === 0) return;
    try {
      // Take this snapshot first, because the engine's list may miss a container that is created during the listing.
      const seen = new Set([...this.#pending.values()].filter(({ isSeen }) => isSeen));
      const used = await addressesInUse();
      for (const [id, pending] of this.#pending) {
        if (pending.addresses.some((address) => used.has(hostOf(address)))) {
          pending.isSeen = true;
        } else if (
          (seen.has(pending) && pending.isSeen) ||
          clock.monotonicMs() - pending.sinceMs > creationTimeoutMs
        ) {
          this.#release(id);
        }
      }
    } catch (error) {
      log.debug(
        { reason: messageOf(error) },
        'the engine did not list its containers’ addresses: all attachments are kept',
      );
    }
  }

  #markSeen(id: string): Promise<void> {
    const pending = this.#pending.get(id);
    if (pending !== undefined) pending.isSeen = true;
    return this.refreshNames();
  }

  /** To be called when a container has got another name. */
  refreshNames(): Promise<void> {
    this.#areNamesStale = true;
    return this.#readNames();
  }

  /** Reads the containers' names. If that fails, the next periodic check tries again. */
  #readNames(): Promise<void> {
    return this.#inTurn(async () => {
      if (!this.#areNamesStale) return;
      this.#areNamesStale = false;
      await this.#updateNames().catch((error: unknown) => {
        this.#areNamesStale = true;
        this.#options.log.debug(
          { reason: messageOf(error) },
          'the names of attached containers could not be read',
        );
      });
    });
  }

  /** The names are read from the engine, because only the engine knows each container's id, host name and attachments. */
  async #updateNames(): Promise<void> {
    const { containersAt, onContainers, onChange } = this.#options;
    const pendingAt = new Map(
      [...this.#pending.values()].flatMap((one) => one.addresses.map((at) => [hostOf(at), one] as const)),
    );
    const found = pendingAt.size === 0 ? [] : await containersAt(new Set(pendingAt.keys()));
    const containers = new Map<string, LocalContainer>();
    for (const { id, name, hostname, nameservers, endpoints } of found) {
      const addresses: Record<string, string[]> = {};
      for (const endpoint of endpoints) {
        const pending = pendingAt.get(endpoint.addresses[0] ?? '');
        if (pending === undefined) continue;
        const names = new Set([name, ...endpoint.aliases, id.slice(0, shortIdLength), hostname || name]);
        pending.request = { ...pending.request, names: [...names] };
        addresses[pending.networkId] = pending.addresses.map(hostOf);
      }
      containers.set(id, { addresses, nameservers });
    }
    if (containers.size > 0) onChange();
    await onContainers(containers);
  }

  #release(id: string): void {
    if (!this.#pending.delete(id)) return;
    this.#areNamesStale = true;
    this.#options.onChange();
  }
}

/** `addresses` are in CIDR form. Users may write an IPv6 address in any form. */
function hasAll(addresses: readonly string[], chosen: readonly string[]): boolean {
  const values = addresses.map((one) => parseAddress(hostOf(one))?.value);
  return chosen.every((one) => values.includes(parseAddress(one)?.value));
}

/** Whether any container, task or standalone, has an address on one of the networks. Returns true when the engine does not answer. */
export async function holdsContainers(
  { networks }: DesiredDataPlane,
  addressesInUse: AttachmentsOptions['addressesInUse'],
): Promise<boolean> {
  const subnets = networks.flatMap((network) => network.subnets).flatMap((text) => parseSubnet(text) ?? []);
  try {
    const addresses = [...(await addressesInUse())].flatMap((text) => parseAddress(text) ?? []);
    return addresses.some((address) => subnets.some((subnet) => contains(subnet, address)));
  } catch {
    return true;
  }
}
