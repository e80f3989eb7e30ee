/**
 * Lets containers resolve the cluster's names although they were created without its DNS server, as before `docker network connect`. In: this
 * node's standalone containers. Out: rules in their network namespaces. The engine's resolver still answers first. The queries that it forwards
 * then reach the node's DNS server, which passes other names on to the same upstream servers.
 */
import { isIPv4 } from 'node:net';
import type { Engine } from '../../engine/engine.ts';
import { type DesiredNetwork, nameserversOf } from '../desired-state.ts';
import type { ContainerNamespaces } from '../kernel/container-namespaces.ts';
import { redirectUpstreamQueries } from './direct-queries.ts';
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
    for (const id of containers.keys()) await this.onStart(id);
  }

  /** Each start gives a container a new namespace. Never rejects. */
  async onStart(id: string): Promise<void> {
    const { engine, host, namespaces, networks } = this.#options;
    const { addresses = {}, nameservers = [] } = this.#containers.get(id) ?? {};
    // On an internal network, the DNS server would refuse the public names that the container could resolve before.
    const network = networks().find((one) => one.id in addresses && !one.isInternal);
    const hasServer = networks()
      .flatMap(nameserversOf)
      .some((server) => nameservers.includes(server));
    if (!network || hasServer) return;
    const upstream = nameservers[0] ?? (await host.firstUpstream()) ?? '';
    const source = addresses[network.id]!.find((address) => isIPv4(address));
    const [server] = nameserversOf(network);
    if (!source || !server || !isIPv4(upstream) || upstream.startsWith('127.')) return;
    const state = await engine.inspect(id).catch(() => undefined);
    // A container that manages its own network may send all queries through a VPN.
    if (state?.phase === 'running' && !state.network?.isAdmin)
      await namespaces.run(state.pid, redirectUpstreamQueries(source, upstream, server));
  }
}
