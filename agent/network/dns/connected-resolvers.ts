/**
 * Lets containers resolve the cluster's names although they were created without its DNS server, as before `docker network connect`. In: this
 * node's standalone containers. Out: rules in their network namespaces, which work in one of two ways:
 *
 * - Queries go straight to the node's DNS server, if the container doesn't need the engine's resolver.
 * - Otherwise the engine's resolver answers first, and the queries that it forwards reach the node's DNS server. Docker 28 and newer forward
 *   from the container's namespace only if it has a `--dns`.
 */
import { isIPv4 } from 'node:net';
import type { Engine } from '../../engine/engine.ts';
import { type DesiredNetwork, nameserversOf } from '../desired-state.ts';
import type { ContainerNamespaces } from '../kernel/container-namespaces.ts';
import { disableDirectQueries, enableDirectQueries, redirectUpstreamQueries } from './direct-queries.ts';
import type { LocalContainer } from './dns-zone.ts';
import type { HostResolver } from './host-resolver.ts';

export interface ConnectedResolversOptions {
  readonly engine: Pick<Engine, 'inspect'>;
  readonly host: HostResolver;
  readonly namespaces: ContainerNamespaces;
  readonly networks: () => readonly DesiredNetwork[];
}

export class ConnectedResolvers {
  readonly #options: ConnectedResolversOptions;
  #containers: ReadonlyMap<string, LocalContainer> = new Map();

  constructor(options: ConnectedResolversOptions) {
    this.#options = options;
  }

  /** `containers` are listed by their IDs. */
  async follow(containers: ReadonlyMap<string, LocalContainer>): Promise<void> {
    this.#containers = containers;
    await this.updateAll();
  }

  async updateAll(): Promise<void> {
    for (const id of this.#containers.keys()) await this.update(id);
  }

  /** To be called after each start, which gives a container a new namespace, and after each connection to a network. Never rejects. */
  async update(id: string): Promise<void> {
    const { engine, host, namespaces, networks } = this.#options;
    const { addresses = {}, nameservers = [] } = this.#containers.get(id) ?? {};
    // On an internal network, the DNS server would refuse the public names that the container could resolve before.
    const network = networks().find((one) => one.id in addresses && !one.isInternal);
    const hasServer = networks()
      .flatMap(nameserversOf)
      .some((server) => nameservers.includes(server));
    if (!network || hasServer) return;
    const source = addresses[network.id]!.find((address) => isIPv4(address));
    const [server] = nameserversOf(network);
    if (!source || !server) return;
    const state = await engine.inspect(id).catch(() => undefined);
    // A container that manages its own network may send all queries through a VPN.
    if (state?.phase !== 'running' || !state.network || state.network.isAdmin) return;
    const networksWithoutEngineNames =
      Object.keys(addresses).length + (state.network.hasDefaultBridge ? 1 : 0);
    const needsEngine = nameservers.length > 0 || state.network.count > networksWithoutEngineNames;
    if (!needsEngine) return namespaces.run(state.pid, enableDirectQueries(source, server, 'main'));
    await namespaces.run(state.pid, disableDirectQueries(source, 'main'));
    const upstream = nameservers[0] ?? (await host.firstUpstream()) ?? '';
    if (isIPv4(upstream) && !upstream.startsWith('127.'))
      await namespaces.run(state.pid, redirectUpstreamQueries(source, upstream, server));
  }
}
