/**
 * Prepares name resolution for the tasks of this node. In: tasks before their containers start, and when they are gone.
 * Out: their list for the DNS server, which must know a task's networks before its first query, the resolv.conf of
 * those that can't use the engine's, and a direct path for the queries of those that don't need the engine's resolver.
 */
import { isIPv4 } from 'node:net';
import { isDeepStrictEqual } from 'node:util';
import { stackLabel } from '../../../proto/objects/objects.ts';
import { hostOf } from '../../../proto/syntax/ip-address.ts';
import type { AttachedNetwork, OwnResolvConf } from '../../engine/container-spec.ts';
import type { ContainerState } from '../../engine/engine.ts';
import type { WireTask } from '../../message-conversion.ts';
import type { ContainerNamespaces } from '../kernel/container-namespaces.ts';
import { disableDirectQueries, enableDirectQueries } from './direct-queries.ts';
import type { DnsResponder } from './dns-server.ts';
import type { LocalContainer } from './dns-zone.ts';
import type { HostResolver } from './host-resolver.ts';
import { overridden, ownResolvConf, resolvConfPath } from './resolver-settings.ts';

const shortIdLength = 12;

export class TaskResolvers {
  readonly #dns: Pick<DnsResponder, 'setContainers'>;
  readonly #host: Pick<HostResolver, 'settings'>;
  readonly #namespaces: Pick<ContainerNamespaces, 'run'>;
  readonly #containers = new Map<string, LocalContainer>();
  /** Their commands by task id, until its container runs. Containers that an earlier process started are left as they are. */
  readonly #directPaths = new Map<string, readonly string[]>();
  /** The next list for the DNS server, until it is sent. */
  #next: Promise<void> | undefined;
  #last: Promise<void> = Promise.resolve();

  constructor(
    dns: Pick<DnsResponder, 'setContainers'>,
    host: Pick<HostResolver, 'settings'>,
    namespaces: Pick<ContainerNamespaces, 'run'>,
  ) {
    this.#dns = dns;
    this.#host = host;
    this.#namespaces = namespaces;
  }

  /** To be called before the task's container is created. Resolves when the DNS server knows the task. */
  prepare(task: WireTask, networks: readonly AttachedNetwork[]): Promise<void> {
    const path = directPathOf(task, networks);
    if (path !== undefined) this.#directPaths.set(task.id ?? '', path);
    return this.#set(task);
  }

  onContainer(task: WireTask, container: ContainerState): void {
    const { phase, pid, network } = container;
    // Its addresses may be used again.
    if (phase === 'exited' || phase === 'dead') this.remove(task.id ?? '');
    else void this.#set(task, container);
    if (phase !== 'running' || network === undefined) return;
    const path = this.#directPaths.get(task.id ?? '');
    this.#directPaths.delete(task.id ?? '');
    // Only the engine's resolver has the names of a network that `docker network connect` added.
    if (network.count > (task.networks?.length ?? 0)) this.#disableDirectPath(task, pid);
    // The firewall of a container may allow queries to the engine's resolver and nothing else.
    else if (path !== undefined && !network.isAdmin)
      void this.#last.then(() => this.#namespaces.run(pid, path));
  }

  remove(taskId: string): void {
    this.#directPaths.delete(taskId);
    if (this.#containers.delete(taskId)) void this.#send();
  }

  #disableDirectPath(task: WireTask, pid: number): void {
    const source = ipv4Of(task.networks?.[0]?.addresses);
    if (source !== undefined)
      void this.#last.then(() => this.#namespaces.run(pid, disableDirectQueries(source)));
  }

  #set(task: WireTask, state?: ContainerState): Promise<void> {
    const container = localContainerOf(task, state);
    if (isDeepStrictEqual(container, this.#containers.get(task.id ?? ''))) return this.#last;
    this.#containers.set(task.id ?? '', container);
    return this.#send();
  }

  /** Undefined: the task gets the engine's file, or mounts one of its own. */
  async resolvConfOf(task: WireTask): Promise<OwnResolvConf | undefined> {
    const { dns_config: own = {}, mounts = [], configs = [], secrets = [] } = task.spec?.container ?? {};
    const targets = [
      ...mounts.map(({ target }) => target),
      ...[...configs, ...secrets].map(({ file }) => file?.name),
    ];
    if (targets.some((target) => `/${target}`.replace(/\/+/g, '/') === resolvConfPath)) return undefined;
    return ownResolvConf(overridden(await this.#host.settings(), own as Parameters<typeof overridden>[1]));
  }

  /** Changes that come while a list is being sent share the next one. */
  #send(): Promise<void> {
    this.#next ??= this.#last.then(() => {
      this.#next = undefined;
      return this.#dns.setContainers('tasks', [...this.#containers.values()]);
    });
    this.#last = this.#next;
    return this.#last;
  }
}

function localContainerOf(task: WireTask, state: ContainerState | undefined): LocalContainer {
  const { dns_config, healthcheck } = task.spec?.container ?? {};
  const addresses = (task.networks ?? []).map(({ network, addresses = [] }) => [
    network?.id ?? '',
    addresses.map(hostOf),
  ]);
  // The health check may be the image's, which is known once the container runs.
  const isChecked = (state?.health ?? 'none') !== 'none' || (healthcheck?.test?.[0] ?? 'NONE') !== 'NONE';
  const stack = task.service_annotations?.labels?.[stackLabel];
  return {
    ...(stack ? { stack } : {}),
    addresses: Object.fromEntries(addresses),
    nameservers: dns_config?.nameservers ?? [],
    names: state?.network ? [state.name, state.id.slice(0, shortIdLength), state.network.hostname] : [],
    ...(isChecked ? { checkedServiceId: task.service_id ?? '' } : {}),
  };
}

/**
 * Undefined when the task needs the engine's resolver: for the names of a network of the engine, or to ask the service's
 * own servers from within the container.
 */
function directPathOf(task: WireTask, networks: readonly AttachedNetwork[]): string[] | undefined {
  const needsEngine =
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
