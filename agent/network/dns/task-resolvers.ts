/**
 * Prepares name resolution for this node's tasks. In: tasks before their containers start, and after they are gone. Out:
 *
 * - the list of tasks for the DNS server, which must know a task's networks before its first query
 * - a resolv.conf for tasks that can't use the engine's file
 * - a direct path to the DNS server for tasks that don't need the engine's resolver
 */
import { isIPv4 } from 'node:net';
import { isDeepStrictEqual } from 'node:util';
import { stackLabel } from '../../../proto/objects/objects.ts';
import { SharedRequest } from '../../../proto/runtime/shared-request.ts';
import { isOfProject } from '../../../proto/syntax/host-directory.ts';
import { hostOf } from '../../../proto/syntax/ip-address.ts';
import { type AttachedNetwork, hasOwnFileAt, type OwnResolvConf } from '../../engine/container-spec.ts';
import type { ContainerState } from '../../engine/engine.ts';
import { desiredTaskState, isTunnel, type WireTask } from '../../message-conversion.ts';
import type { ContainerNamespaces } from '../kernel/container-namespaces.ts';
import { disableDirectQueries, enableDirectQueries } from './direct-queries.ts';
import type { DnsResponder } from './dns-server.ts';
import type { LocalContainer } from './dns-zone.ts';
import type { HostResolver } from './host-resolver.ts';
import { isLoopbackServer, overridden, ownResolvConf, resolvConfPath } from './resolver-settings.ts';

const shortIdLength = 12;

export class TaskResolvers {
  readonly #dns: DnsResponder;
  readonly #host: HostResolver;
  readonly #namespaces: ContainerNamespaces;
  /** Task id → its container, the most recently prepared last. */
  readonly #containers = new Map<string, LocalContainer>();
  /**
   * Task id → the commands that enable direct queries, and the process that they were meant for last. Each start of a container creates a new
   * network namespace. Containers that an earlier process prepared are not changed.
   */
  readonly #directPaths = new Map<string, { readonly commands: readonly string[]; readonly pid?: number }>();
  readonly #list = new SharedRequest(() => this.#dns.setContainers('tasks', [...this.#containers.values()]));

  constructor(dns: DnsResponder, host: HostResolver, namespaces: ContainerNamespaces) {
    this.#dns = dns;
    this.#host = host;
    this.#namespaces = namespaces;
  }

  /** To be called before the task's container is created. Resolves when the DNS server knows the task. */
  prepare(task: WireTask, networks: readonly AttachedNetwork[]): Promise<void> {
    const commands = directPathOf(task, networks);
    if (commands !== undefined) this.#directPaths.set(task.id ?? '', { commands });
    this.#containers.delete(task.id ?? '');
    return this.#set(task);
  }

  onContainer(task: WireTask, container: ContainerState): void {
    const { phase, pid, network } = container;
    // A container that may start again stays known, because its program can send a query before we learn of the start.
    if (phase !== 'running' && desiredTaskState(task) === 'shutdown') this.remove(task.id ?? '');
    else void this.#set(task, container);
    if (phase !== 'running' || network === undefined) return;
    const path = this.#directPaths.get(task.id ?? '');
    if (path !== undefined) this.#directPaths.set(task.id ?? '', { ...path, pid });
    // Only the engine's resolver knows the names on a network that was added with `docker network connect`.
    if (network.count > (task.networks?.length ?? 0)) this.#disableDirectPath(task, pid);
    // A container that manages its own firewall may allow DNS queries only to the engine's resolver.
    else if (path !== undefined && path.pid !== pid && !network.isAdmin)
      void this.#list.idle().then(() => this.#namespaces.run(pid, path.commands));
  }

  remove(taskId: string): void {
    this.#directPaths.delete(taskId);
    if (this.#containers.delete(taskId)) void this.#list.get();
  }

  #disableDirectPath(task: WireTask, pid: number): void {
    const source = ipv4Of(task.networks?.[0]?.addresses);
    if (source !== undefined)
      void this.#list.idle().then(() => this.#namespaces.run(pid, disableDirectQueries(source)));
  }

  #set(task: WireTask, state?: ContainerState): Promise<void> {
    const container = localContainerOf(task, state);
    if (isDeepStrictEqual(container, this.#containers.get(task.id ?? ''))) return this.#list.idle();
    this.#containers.set(task.id ?? '', container);
    return this.#list.get();
  }

  /** Returns the host's servers that the engine must ask from inside the container, because our server doesn't forward a tunnel's queries to them. */
  async upstreamsOf(task: WireTask): Promise<string[] | undefined> {
    if (!isTunnel(task) || isConfined(task) || task.spec?.container?.dns_config?.nameservers?.length)
      return undefined;
    return (await this.#host.settings()).nameservers.filter((server) => !isLoopbackServer(server));
  }

  /** Returns undefined when the task uses the engine's resolv.conf or mounts its own. */
  async resolvConfOf(task: WireTask): Promise<OwnResolvConf | undefined> {
    const { dns_config: own = {} } = task.spec?.container ?? {};
    if (hasOwnFileAt(task, resolvConfPath)) return undefined;
    return ownResolvConf(overridden(await this.#host.settings(), own as Parameters<typeof overridden>[1]));
  }
}

/** Whether a route has added the ingress network to a task that has only internal networks. Outside names must not resolve for such a task. */
function isConfined({ networks = [], endpoint }: WireTask): boolean {
  const own = networks.filter(({ network }) => !network?.spec?.ingress);
  const hasPorts = endpoint?.ports?.some((port) => port.publish_mode !== 'HOST');
  const isInternal = own.length > 0 && own.every(({ network }) => network?.spec?.internal);
  return own.length < networks.length && isInternal && !hasPorts;
}

function localContainerOf(task: WireTask, state: ContainerState | undefined): LocalContainer {
  const { dns_config, healthcheck } = task.spec?.container ?? {};
  const addresses = (task.networks ?? []).map(({ network, addresses = [] }) => [
    network?.id ?? '',
    addresses.map(hostOf),
  ]);
  // Also look at the container's state, because a health check that the image defines is known only once the container runs.
  const isChecked = (state?.health ?? 'none') !== 'none' || (healthcheck?.test?.[0] ?? 'NONE') !== 'NONE';
  const { name: serviceName, labels = {} } = task.service_annotations ?? {};
  const stack = labels[stackLabel];
  const serviceId = task.service_id ?? '';
  const replica = { serviceId, name: `${serviceName}.${Number(task.slot) || task.node_id}` };
  // A container whose start has failed never exits, but must have no names either.
  const isNamed = state?.phase === 'running' && state.network;
  return {
    ...(stack ? { stack } : {}),
    addresses: Object.fromEntries(addresses),
    ...(isTunnel(task) && { isTunnel: true }),
    // The DNS server forwards no queries for a container whose only server is on its own loopback address.
    nameservers: isConfined(task) ? ['127.0.0.1'] : (dns_config?.nameservers ?? []),
    names: isNamed ? [state.name, state.id.slice(0, shortIdLength), state.network.hostname] : [],
    ...(isChecked ? { checkedServiceId: serviceId } : {}),
    ...(isOfProject(labels) && { replica }),
  };
}

/**
 * Returns the commands for direct DNS queries, or undefined when the task needs the engine's resolver. That resolver is needed for names on an engine
 * network, and to query the service's own DNS servers from inside the container.
 */
function directPathOf(task: WireTask, networks: readonly AttachedNetwork[]): string[] | undefined {
  const needsEngine =
    isTunnel(task) ||
    networks.some(({ nameservers }) => nameservers.length === 0) ||
    task.spec?.container?.dns_config?.nameservers?.length;
  const source = ipv4Of(networks[0]?.addresses);
  const server = networks[0]?.nameservers[0];
  return needsEngine || source === undefined || server === undefined
    ? undefined
    : enableDirectQueries(source, server);
}

function ipv4Of(addresses: readonly string[] = []): string | undefined {
  return addresses.map(hostOf).find((address) => isIPv4(address));
}
