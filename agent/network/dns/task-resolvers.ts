/**
 * Prepares name resolution for the tasks of this node. In: tasks before their containers start, and when they are gone.
 * Out: their list for the DNS server, which must know a task's networks before its first query, and the resolv.conf of
 * those that can't use the engine's.
 */
import type { OwnResolvConf } from '../../engine/container-spec.ts';
import type { WireTask } from '../../message-conversion.ts';
import type { DnsResponder } from './dns-server.ts';
import type { LocalContainer } from './dns-zone.ts';
import type { HostResolver } from './host-resolver.ts';
import { overridden, ownResolvConf, resolvConfPath } from './resolver-settings.ts';

export class TaskResolvers {
  readonly #dns: Pick<DnsResponder, 'setContainers'>;
  readonly #host: Pick<HostResolver, 'settings'>;
  readonly #containers = new Map<string, LocalContainer>();
  /** The next list for the DNS server, until it is sent. */
  #next: Promise<void> | undefined;
  #last: Promise<void> = Promise.resolve();

  constructor(dns: Pick<DnsResponder, 'setContainers'>, host: Pick<HostResolver, 'settings'>) {
    this.#dns = dns;
    this.#host = host;
  }

  /** Resolves when the DNS server knows the task. `hasHealthCheck`: its container has one, which may be the image's. */
  add(task: WireTask, hasHealthCheck = false): Promise<void> {
    const container = localContainerOf(task, hasHealthCheck);
    const before = this.#containers.get(task.id ?? '');
    if (before && (before.checkedServiceId || !container.checkedServiceId)) return this.#last;
    this.#containers.set(task.id ?? '', container);
    return this.#send();
  }

  remove(taskId: string): void {
    if (this.#containers.delete(taskId)) void this.#send();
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

function localContainerOf(task: WireTask, hasHealthCheck: boolean): LocalContainer {
  const { dns_config, healthcheck } = task.spec?.container ?? {};
  const addresses = (task.networks ?? []).map(({ network, addresses = [] }) => [
    network?.id ?? '',
    addresses.map((address) => address.replace(/\/\d+$/, '')),
  ]);
  const isChecked = hasHealthCheck || (healthcheck?.test?.[0] ?? 'NONE') !== 'NONE';
  return {
    addresses: Object.fromEntries(addresses),
    nameservers: dns_config?.nameservers ?? [],
    ...(isChecked ? { checkedServiceId: task.service_id ?? '' } : {}),
  };
}
