/**
 * Resolves the DNS names of services, tasks and nodes for a client. Pure: dns-server.ts has the sockets.
 *
 * In: the desired state, this node's containers, a question, and the client's network and source address. The address identifies the client, because the
 * engine's resolver forwards queries from inside the container's namespace. Out: records, or `foreign` for a name outside the cluster.
 *
 * A client sees only the names on its own networks. The ingress network is excluded, because it only carries connections to published ports. As in
 * Docker, the first network that has a name answers, and any name may end with a network's name. Unlike in Docker, a name in the client's stack hides
 * the same name in other stacks.
 *
 * web, an alias, app_web          the service's virtual addresses, or its tasks' in dnsrr mode and for its own replicas in a Compose project
 * tasks.web                       the addresses of all its tasks
 * web.3, web.3.<task id>          one task's addresses; web.<host name>: the tasks on that node
 * _80._tcp.web, _<port name>…     SRV: the port and name of each task
 * a container's id or host name   its address; also a standalone container's name and aliases
 * 10.2.0.192.in-addr.arpa         PTR: the task or service of an address
 */

import { formatAddress, isIpv6 } from '../../../proto/syntax/ip-address.ts';
import {
  type DesiredDataPlane,
  type DesiredNetwork,
  type DesiredService,
  type Endpoint,
  nameserversOf,
} from '../desired-state.ts';
import { isLoopbackServer } from './resolver-settings.ts';

export type QuestionType = 'A' | 'AAAA' | 'SRV' | 'PTR' | 'MX' | 'other';

export interface Question {
  readonly name: string;
  readonly type: QuestionType;
}

export type NameRecord =
  | { readonly type: 'A' | 'AAAA'; readonly address: string }
  | { readonly type: 'SRV'; readonly target: string; readonly port: number }
  | { readonly type: 'PTR'; readonly target: string };

/** `none` means that the name exists in the cluster but has no record of this type. `foreign` means that the cluster has no such name. */
export type Answer =
  | { readonly kind: 'records'; readonly records: readonly NameRecord[] }
  | { readonly kind: 'none' }
  | { readonly kind: 'foreign' };

/** The sender of a query: its network and address. */
export interface DnsClient {
  readonly networkId: string;
  readonly address: string;
}

/** A container on this node. The DNS server knows it even before it starts, whereas the managers report only running, healthy tasks. */
export interface LocalContainer {
  /** Network id → the container's addresses on that network, without prefix length. */
  readonly addresses: Readonly<Record<string, readonly string[]>>;
  /** The container's own upstream DNS servers (`--dns`). */
  readonly nameservers: readonly string[];
  /** Set for a container whose queries may have to pass a tunnel. As under Compose, the engine's resolver sends them from inside it. */
  readonly isTunnel?: true;
  /** The container's names in the engine's resolver. Empty unless the container runs. They resolve whatever the state of its task. */
  readonly names?: readonly string[];
  /** The id of the container's service, if the container is a task with a health check. */
  readonly checkedServiceId?: string;
  /** Set if the container is a task of a Compose project. `name` is the task's name, such as web.1. */
  readonly replica?: { readonly serviceId: string; readonly name: string };
  /** The container's stack. Absent when it is not part of a stack. */
  readonly stack?: string;
}

/** Task containers and other containers are listed and replaced separately. */
export type ContainerKind = 'tasks' | 'others';

/** The scope of a lookup: one network, its services by name, and a filter for stacks. */
interface Place {
  readonly networkId: string;
  services(name: string): readonly DesiredService[];
  includes(stack: string | undefined): boolean;
}

/** Looks up a name in one scope. Returns undefined when the name doesn't exist there. */
type Lookup<T> = (name: string, place: Place) => readonly T[] | undefined;

const foreign: Answer = { kind: 'foreign' };

type OrderedNetwork = Pick<DesiredNetwork, 'name' | 'isInternal'>;

/** Sorts networks in the order in which they are searched for a name. */
export function inLookupOrder(one: OrderedNetwork, other: OrderedNetwork): number {
  return Number(one.isInternal) - Number(other.isInternal) || (one.name < other.name ? -1 : 1);
}

/** Indexes the names and addresses of a desired state. The cost of an update is proportional to the change. */
export class DnsZone {
  /** Services by network id and lower-case name or alias. */
  readonly #services = new Multimap<DesiredService>();
  /** Tasks by network id and lower-case container id or host name. */
  readonly #tasks = new Multimap<Endpoint>();
  /** Tasks by network id and address. */
  readonly #taskAt = new Multimap<Endpoint>();
  readonly #serviceAt = new Multimap<DesiredService>();
  readonly #stackOfTask = new WeakMap<Endpoint, string>();
  /** The addresses of standalone containers by lower-case name, and their names by address. */
  #containers = new Multimap<string>();
  #containerAt = new Multimap<string>();
  /** This node's containers by network id, and then by address and by lower-case name. */
  readonly #local = { tasks: new Multimap<LocalContainer>(), others: new Multimap<LocalContainer>() };
  /** The networks in lookup order. */
  #networks: readonly DesiredNetwork[] = [];
  #followed: ReadonlySet<DesiredService> = new Set();
  #state: DesiredDataPlane | undefined;

  /** Replaces the state that is used to answer queries. */
  follow(desired: DesiredDataPlane): void {
    if (this.#state === desired) return;
    if (this.#state?.networks !== desired.networks) this.#followNetworks(desired.networks);
    this.#state = desired;
    const before = this.#followed;
    const after = new Set(desired.services);
    this.#followed = after;
    for (const service of before) if (!after.has(service)) this.#index(service, 'delete');
    for (const service of after) if (!before.has(service)) this.#index(service, 'add');
  }

  /** Replaces the list of this node's containers of one kind. */
  setContainers(kind: ContainerKind, containers: readonly LocalContainer[]): void {
    const index = new Multimap<LocalContainer>();
    for (const container of containers) {
      for (const [networkId, addresses] of Object.entries(container.addresses)) {
        for (const address of addresses) index.add(networkId, address, container);
        for (const name of lowerCase(container.names ?? [])) index.add(networkId, `name ${name}`, container);
      }
    }
    this.#local[kind] = index;
  }

  #followNetworks(networks: readonly DesiredNetwork[]): void {
    this.#networks = networks.toSorted(inLookupOrder);
    this.#containers = new Multimap();
    this.#containerAt = new Multimap();
    for (const { id, containers } of networks) {
      for (const { names, addresses } of containers) {
        for (const address of addresses) {
          for (const name of names) this.#containers.add(id, name.toLowerCase(), address);
          if (names[0] !== undefined) this.#containerAt.add(id, address, names[0]);
        }
      }
    }
  }

  #index(service: DesiredService, change: 'add' | 'delete'): void {
    for (const { networkId, aliases, virtualAddresses } of service.networks) {
      for (const name of lowerCase([service.name, ...aliases]))
        this.#services[change](networkId, name, service);
      for (const address of virtualAddresses) this.#serviceAt[change](networkId, address, service);
    }
    for (const endpoint of service.endpoints) {
      if (change === 'add') this.#stackOfTask.set(endpoint, service.stack);
      for (const [networkId, addresses] of Object.entries(endpoint.addresses)) {
        for (const name of lowerCase(endpoint.names ?? [])) this.#tasks[change](networkId, name, endpoint);
        for (const address of addresses) this.#taskAt[change](networkId, address, endpoint);
      }
    }
  }

  /** Returns the container with the client's address. The address of an ended task may be reused, so a running container counts first, and then the newest. */
  #containerOf({ networkId, address }: DnsClient): LocalContainer | undefined {
    const [standalone] = this.#local.others.get(networkId, address);
    const tasks = this.#local.tasks.get(networkId, address);
    return standalone ?? tasks.findLast(({ names }) => names?.length) ?? tasks.at(-1);
  }

  /** An unknown client is assumed to be attached only to the network on which its query arrived. */
  #networksOf(client: DnsClient): DesiredNetwork[] {
    const known = this.#containerOf(client) ?? this.#taskAt.get(client.networkId, client.address)[0];
    return this.#networks.filter(({ id }) => id === client.networkId || id in (known?.addresses ?? {}));
  }

  /** Returns the client's stack, or '' if it has none. Local containers count too, because they are known before the managers report their tasks. */
  #stackOf(client: DnsClient): string {
    const container = this.#containerOf(client);
    const [task] = this.#taskAt.get(client.networkId, client.address);
    return (container ? container.stack : task && this.#stackOfTask.get(task)) ?? '';
  }

  /** Returns the upstream servers for the client's external names. There are none when all of its networks are internal. */
  upstreamsOf(client: DnsClient): 'host' | 'host-loopback' | readonly string[] {
    if (this.#networksOf(client).every(({ isInternal }) => isInternal)) return [];
    const ours = this.#networks.flatMap(nameserversOf);
    const own = (this.#containerOf(client)?.nameservers ?? []).filter((server) => !ours.includes(server));
    if (this.#containerOf(client)?.isTunnel) return own.length === 0 ? 'host-loopback' : [];
    // Servers on the container's loopback address are skipped. The engine's resolver queries them itself when we give no answer.
    return own.length === 0 ? 'host' : own.filter((server) => !isLoopbackServer(server));
  }

  /** Answers a question with the records that `client` may see. */
  answer({ name: asked, type }: Question, client: DnsClient): Answer {
    const networks = this.#networksOf(client).filter(({ isIngress }) => !isIngress);
    const stack = this.#stackOf(client);
    const name = asked.toLowerCase().replace(/\.$/, '');
    // Forward other record types, because an alias may also be a public name whose records only the upstream servers have.
    if (type === 'other') return foreign;
    if (type === 'PTR') return this.#reverseAnswer(name, networks);
    if (type === 'SRV') return this.#serviceAnswer(name, networks, stack);
    const container = this.#containerOf(client);
    const addresses = this.#find(
      name,
      type === 'AAAA' ? ipv6First(networks) : networks,
      stack,
      (one, place) => this.#addressesOf(one, place, container),
    );
    if (addresses === undefined) return foreign;
    if (type === 'MX') return { kind: 'none' };
    const wanted = unique(addresses).filter((one) => isIpv6(one) === (type === 'AAAA'));
    if (wanted.length === 0) return { kind: 'none' };
    return { kind: 'records', records: wanted.map((address) => ({ type, address })) };
  }

  /**
   * Looks up `name` on `networks`, or else as NAME.NETWORK. Returns an empty list when the name exists without records, and
   * undefined when it doesn't exist.
   */
  #find<T>(
    name: string,
    networks: readonly DesiredNetwork[],
    stack: string,
    lookup: Lookup<T>,
  ): readonly T[] | undefined {
    const qualified = splits(name).map(
      ([front, rest]) => [front, networks.filter((one) => one.name.toLowerCase() === rest)] as const,
    );
    let found: readonly T[] | undefined;
    for (const [one, among] of [[name, networks] as const, ...qualified]) {
      const search = (includes: Place['includes']) =>
        firstFound(among, ({ id: networkId }) => {
          const services = (wanted: string) =>
            this.#servicesNamed(wanted, networkId, among, stack).filter((service) => includes(service.stack));
          return lookup(one, { networkId, services, includes });
        });
      // A service in the client's stack hides services of the same name in other stacks, even if it has no tasks.
      const own = stack === '' ? undefined : search((other) => other === stack);
      found = own ?? search(() => true) ?? found;
      if (found?.length) break;
    }
    return found;
  }

  /** Returns the services on `networks` that `name` refers to, as seen by a client in `stack`. */
  #servicesNamed(
    name: string,
    networkId: string,
    networks: readonly DesiredNetwork[],
    stack: string,
  ): readonly DesiredService[] {
    const here = this.#services.get(networkId, name);
    if (here.length === 0) return here;
    const all = networks.flatMap(({ id }) => this.#services.get(id, name));
    if (stack !== '' && all.some((one) => one.stack === stack))
      return here.filter((one) => one.stack === stack);
    // Compose gives every service an alias, but an alias must not hide the real name of a service outside its stack.
    const named = all.find((one) => one.name.toLowerCase() === name);
    return named ? here.filter((one) => one.stack === '' || one.stack === named.stack) : here;
  }

  #reverseAnswer(name: string, networks: readonly DesiredNetwork[]): Answer {
    const address = addressOfReverse(name) ?? '';
    const [target] = networks.flatMap((network) => [
      ...this.#taskAt.get(network.id, address).map((task) => `${task.name}.${task.taskId}.${network.name}`),
      ...this.#local.tasks
        .get(network.id, address)
        .flatMap(({ names: [first] = [] }) => (first ? `${first}.${network.name}` : [])),
      ...this.#containerAt.get(network.id, address).map((container) => `${container}.${network.name}`),
      ...this.#serviceAt.get(network.id, address).map((service) => service.name),
    ]);
    return target === undefined ? foreign : { kind: 'records', records: [{ type: 'PTR', target }] };
  }

  #serviceAnswer(name: string, networks: readonly DesiredNetwork[], stack: string): Answer {
    const [, portName = '', protocol, serviceName = ''] = /^_([^.]+)\._(tcp|udp)\.(.+)$/.exec(name) ?? [];
    const records = this.#find<NameRecord>(serviceName, networks, stack, (one, place) => {
      const found = place.services(one).flatMap((service) => {
        const port = targetPortOf(service, portName, protocol);
        return port === undefined ? [] : [{ service, port }];
      });
      if (found.length === 0) return undefined;
      return found.flatMap(({ service, port }) =>
        serving(service, place.networkId).map((task) => ({
          type: 'SRV',
          target: `${task.name}.${task.taskId}`,
          port,
        })),
      );
    });
    if (records === undefined) return foreign;
    return records.length === 0 ? { kind: 'none' } : { kind: 'records', records };
  }

  /** Returns the addresses for `name`, or undefined when the name does not exist on the network. */
  #addressesOf(name: string, place: Place, client: LocalContainer | undefined): string[] | undefined {
    const { networkId, includes } = place;
    const services = place.services(name);
    if (services.length > 0) return services.flatMap((one) => addressesOfService(one, networkId, client));
    const ofTasks = name.startsWith('tasks.') ? place.services(name.slice('tasks.'.length)) : [];
    if (ofTasks.length > 0) return ofTasks.flatMap((one) => addressesOn(serving(one, networkId), networkId));
    // Matches web.3, web.3.<task id> and web.<host name>. The service's name may itself contain dots.
    const tasks = splits(name).flatMap(([service, rest]) =>
      place.services(service).flatMap((one) => serving(one, networkId).filter((task) => isNamed(task, rest))),
    );
    const byContainerName = this.#tasks
      .get(networkId, name)
      .filter((task) => !task.isDraining && includes(this.#stackOfTask.get(task)));
    const addresses = [
      ...addressesOn([...tasks, ...byContainerName], networkId),
      ...(includes(undefined) ? this.#containers.get(networkId, name) : []),
      ...this.#local.tasks
        .get(networkId, `name ${name}`)
        .filter((one) => includes(one.stack))
        .flatMap((one) => one.addresses[networkId] ?? []),
    ];
    return addresses.length > 0 ? addresses : undefined;
  }
}

/** A map from network id and key to a list of values. */
class Multimap<T> {
  readonly #lists = new Map<string, readonly T[]>();

  get(networkId: string, key: string): readonly T[] {
    return this.#lists.get(`${networkId}/${key}`) ?? [];
  }

  add(networkId: string, key: string, value: T): void {
    this.#lists.set(`${networkId}/${key}`, [...this.get(networkId, key), value]);
  }

  delete(networkId: string, key: string, value: T): void {
    const others = this.get(networkId, key).filter((one) => one !== value);
    if (others.length > 0) this.#lists.set(`${networkId}/${key}`, others);
    else this.#lists.delete(`${networkId}/${key}`);
  }
}

/** Docker prefers the networks that have an IPv6 gateway, which internal networks lack. */
function ipv6First(networks: readonly DesiredNetwork[]): DesiredNetwork[] {
  const hasGateway = ({ isInternal, subnets }: DesiredNetwork) => !isInternal && subnets.some(isIpv6);
  return networks.toSorted((one, other) => Number(hasGateway(other)) - Number(hasGateway(one)));
}

/** Returns the first result that has records. If no result has records, returns an empty result if any exists. */
function firstFound<T>(
  networks: readonly DesiredNetwork[],
  lookup: (network: DesiredNetwork) => readonly T[] | undefined,
): readonly T[] | undefined {
  let found: readonly T[] | undefined;
  for (const network of networks) {
    found = lookup(network) ?? found;
    if (found?.length) break;
  }
  return found;
}

/** Returns every way to split `name` in two at a dot, starting with the last dot. */
function splits(name: string): (readonly [front: string, rest: string])[] {
  const dots = [...name.matchAll(/\./g)].map(({ index }) => index).reverse();
  return dots.map((dot) => [name.slice(0, dot), name.slice(dot + 1)]);
}

/** Resolves `wanted`, a port name or number, to the port on the service's tasks. */
function targetPortOf(service: DesiredService, wanted: string, protocol = ''): number | undefined {
  const named = service.ports.find((port) => port.protocol === protocol && port.name === wanted);
  const port = named?.targetPort ?? Number(wanted);
  return Number.isInteger(port) && port >= 1 && port <= 65_535 ? port : undefined;
}

/** Returns the service's endpoints that accept new connections on a network. */
function serving(service: DesiredService, networkId: string): Endpoint[] {
  return service.endpoints.filter(({ isDraining, addresses }) => !isDraining && networkId in addresses);
}

function addressesOfService(
  service: DesiredService,
  networkId: string,
  client: LocalContainer | undefined,
): readonly string[] {
  const tasks = serving(service, networkId);
  const own = client?.addresses[networkId] ?? [];
  const replica = client?.replica;
  if (replica?.serviceId === service.id) {
    // A server binds to the first address, or to all. So the task that it replaces is left out, which Compose would have stopped by now.
    const others = tasks.filter(({ name }) => name !== replica.name);
    return [...own, ...addressesOn(others, networkId)];
  }
  // Otherwise a service's first task could never pass a health check that uses the service's name.
  if (tasks.length === 0 && client?.checkedServiceId === service.id) return own;
  const virtual = service.networks.find((one) => one.networkId === networkId)?.virtualAddresses ?? [];
  return virtual.length > 0 ? virtual : addressesOn(tasks, networkId);
}

function addressesOn(tasks: readonly Endpoint[], networkId: string): string[] {
  return tasks.flatMap(({ addresses }) => addresses[networkId] ?? []);
}

function lowerCase(names: readonly string[]): string[] {
  return unique(names.map((name) => name.toLowerCase()));
}

function isNamed(endpoint: Endpoint, rest: string): boolean {
  const own = [
    String(endpoint.slot),
    `${endpoint.slot}.${endpoint.taskId}`,
    // The task of a global service has the node's id in place of a slot.
    `${endpoint.nodeId}.${endpoint.taskId}`,
    endpoint.taskId,
    endpoint.hostname,
  ];
  return own.some((one) => one !== '' && one.toLowerCase() === rest);
}

function unique(list: readonly string[]): string[] {
  return [...new Set(list)];
}

/** Returns the address that a name under in-addr.arpa or ip6.arpa stands for. IPv6 addresses are in compressed form. */
function addressOfReverse(name: string): string | undefined {
  const four = /^(\d+)\.(\d+)\.(\d+)\.(\d+)\.in-addr\.arpa$/.exec(name);
  if (four !== null) return four.slice(1).reverse().join('.');
  const six = /^((?:[0-9a-f]\.){32})ip6\.arpa$/.exec(name)?.[1];
  if (six === undefined) return undefined;
  return formatAddress({ family: 6, value: BigInt(`0x${six.split('.').reverse().join('')}`) });
}
