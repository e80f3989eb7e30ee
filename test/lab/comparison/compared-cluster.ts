/**
 * A two-host cluster of either Docker Swarm or Shoal, for the comparison. The scenario can't tell them apart: both get the same
 * docker commands, and the ids and addresses in their output are replaced by role names.
 */
import { ApiClient } from '../../../cli/client/api-client.ts';
import { type Lab, type LabHost, type Output, waitFor } from '../lab.ts';
import { dnsProgram, type Query, type Response } from './dns-programs.ts';

/** What programs in the cluster observed, keyed by the observation's name. */
export type Observations = Record<string, string>;

/** The manager is `first`, and the worker `second`. */
export type NodeRole = 'first' | 'second';

export interface ApiTask {
  readonly ID: string;
  readonly ServiceID: string;
  readonly NodeID?: string;
  readonly Slot?: number;
  readonly DesiredState: string;
  readonly Status: {
    readonly State: string;
    readonly Message: string;
    readonly Err?: string;
    readonly ContainerStatus?: { readonly ContainerID?: string; readonly ExitCode?: number };
  };
  readonly NetworksAttachments?: { Network: { Spec: { Name: string } }; Addresses?: string[] }[];
}

interface ApiService {
  readonly ID: string;
  readonly Spec: { readonly Name: string };
  readonly Endpoint?: { readonly VirtualIPs?: { NetworkID: string; Addr?: string }[] };
}

interface ApiNetwork {
  readonly Id: string;
  readonly Name: string;
  readonly Scope: string;
}

export interface Container {
  readonly host: LabHost;
  readonly id: string;
  readonly name: string;
  readonly hostname: string;
  readonly pid: number;
}

export function statesOf(tasks: readonly ApiTask[]): string {
  return tasks.map(({ Status }) => `${Status.State} ${Status.Err ?? ''}`).join(', ') || 'no tasks';
}

export class ComparedCluster {
  readonly kind: 'swarm' | 'shoal';
  readonly hosts: Readonly<Record<NodeRole, LabHost>>;
  readonly lab: Lab;
  readonly api: ApiClient;
  readonly #roles = new Map<string, string>();
  readonly #nodeRoles = new Map<string, NodeRole>();

  constructor(kind: 'swarm' | 'shoal', lab: Lab, first: LabHost, second: LabHost) {
    this.kind = kind;
    this.lab = lab;
    this.hosts = { first, second };
    this.api = new ApiClient({ kind: 'unix', path: this.socketOf('first') }, '/v1.47');
  }

  socketOf(node: NodeRole): string {
    return this.kind === 'swarm' ? this.hosts[node].dockerSocket : this.hosts[node].shoalSocket;
  }

  /** Runs the docker CLI against the manager. */
  docker(...args: string[]): Promise<Output> {
    return this.dockerOn('first', ...args);
  }

  dockerOn(node: NodeRole, ...args: string[]): Promise<Output> {
    return this.kind === 'swarm' ? this.hosts[node].engine(...args) : this.hosts[node].docker(...args);
  }

  /** Creates a service with its tasks on `node`, without waiting for the tasks to run. */
  async create(name: string, node: NodeRole, ...rest: string[]): Promise<void> {
    const flags = ['--detach', '--no-resolve-image', '--constraint', `node.labels.role==${node}`];
    await this.docker('service', 'create', '--name', name, ...flags, ...rest);
  }

  tasks(service: string): Promise<ApiTask[]> {
    return this.api.get('/tasks', { filters: JSON.stringify({ service: { [service]: true } }) });
  }

  /** Waits until a task of the service has one of these states. */
  taskIn(service: string, ...states: string[]): Promise<ApiTask> {
    return waitFor(`a task of ${service} in ${this.kind} to be ${states.join(' or ')}`, 120_000, async () => {
      const tasks = await this.tasks(service);
      const found = tasks.find(({ Status }) => states.includes(Status.State));
      if (!found) throw new Error(statesOf(tasks));
      return found;
    });
  }

  /** Waits for a running container of the service on `node`. Its task may still be starting. */
  container(service: string, node: NodeRole = 'first'): Promise<Container> {
    const filters = JSON.stringify({ label: [`com.docker.swarm.service.name=${service}`] });
    return waitFor(`a container of ${service} on the ${node} node of ${this.kind}`, 120_000, async () => {
      const [found] = await this.#engine(node).get<{ Id: string }[]>('/containers/json', { filters });
      if (!found) throw new Error(statesOf(await this.tasks(service)));
      return this.containerNamed(found.Id, node);
    });
  }

  async containerNamed(name: string, node: NodeRole): Promise<Container> {
    type Inspected = { Id: string; Name: string; Config: { Hostname: string }; State: { Pid: number } };
    const { Id, Name, Config, State } = await this.#engine(node).get<Inspected>(`/containers/${name}/json`);
    return { host: this.hosts[node], id: Id, name: Name.slice(1), hostname: Config.Hostname, pid: State.Pid };
  }

  #engine(node: NodeRole): ApiClient {
    return new ApiClient({ kind: 'unix', path: this.hosts[node].dockerSocket }, '/v1.41');
  }

  /** Runs a shell script in the container. Rejects when the script fails, so that two failures don't count as equal results. */
  async run({ host, id }: Container, script: string): Promise<string> {
    return (await host.engine('exec', id, 'sh', '-ec', script)).stdout.trimEnd();
  }

  /** Sends queries from the container to `server`, by default the first one in its resolv.conf. */
  async ask(from: Container, queries: readonly Query[], server?: string): Promise<Response[]> {
    const configured = `$(awk '/^nameserver/ { print $2; exit }' /proc/${from.pid}/root/etc/resolv.conf)`;
    const script = `exec nsenter -t ${from.pid} -n "$0" "$1" ask "${server ?? configured}" "$2"`;
    const args = [process.execPath, dnsProgram, JSON.stringify(queries)];
    return JSON.parse((await from.host.exec('sh', '-c', script, ...args)).stdout);
  }

  /** The task's address on a network. */
  addressOf(task: ApiTask, network: string): string {
    const attachment = task.NetworksAttachments?.find(({ Network }) => Network.Spec.Name === network);
    const address = attachment?.Addresses?.[0]?.split('/')[0];
    if (address === undefined) throw new Error(`task ${task.ID} has no address on ${network}`);
    return address;
  }

  nodeOf(task: ApiTask): NodeRole | undefined {
    return this.#nodeRoles.get(task.NodeID ?? '');
  }

  /** Registers `text`, an id or an address, to be shown as `<role>`. */
  setRole(text: string | undefined, role: string): void {
    if (text) this.#roles.set(text.replace(/\/\d+$/, ''), `<${role}>`);
  }

  /** Registers roles for the ids and addresses of the cluster's current objects. */
  async learnRoles(): Promise<void> {
    const [nodes, networks, services, tasks] = await Promise.all([
      this.api.get<{ ID: string; Description: { Hostname: string } }[]>('/nodes'),
      this.api.get<ApiNetwork[]>('/networks'),
      this.api.get<ApiService[]>('/services'),
      this.api.get<ApiTask[]>('/tasks'),
    ]);
    for (const { ID, Description } of nodes) {
      const role = Description.Hostname === this.hosts.first.name ? 'first' : 'second';
      this.#nodeRoles.set(ID, role);
      this.setRole(ID, `id of ${role}`);
      this.setRole(this.hosts[role].name, role);
      this.setRole(this.hosts[role].address, `address of ${role}`);
    }
    for (const { ID, Spec, Endpoint } of services) {
      this.setRole(ID, `id of ${Spec.Name}`);
      for (const { NetworkID, Addr } of Endpoint?.VirtualIPs ?? []) {
        const network = networks.find(({ Id }) => Id === NetworkID)?.Name;
        this.setRole(Addr, `virtual address of ${Spec.Name} on ${network}`);
      }
      for (const task of tasks) if (task.ServiceID === ID) this.#learnTask(task, Spec.Name);
    }
  }

  /** A task is identified by its node, because the two schedulers may place the slots differently. */
  #learnTask(task: ApiTask, service: string): void {
    const role = `${service}@${this.nodeOf(task)}`;
    this.setRole(`${service}.${task.Slot ?? task.NodeID}.${task.ID}`, `task name of ${role}`);
    this.setRole(task.ID, `task id of ${role}`);
    const containerId = task.Status.ContainerStatus?.ContainerID;
    this.setRole(containerId, `container id of ${role}`);
    this.setRole(containerId?.slice(0, 12), `short container id of ${role}`);
    if (task.DesiredState !== 'running') return;
    for (const { Network, Addresses = [] } of task.NetworksAttachments ?? []) {
      for (const address of Addresses) this.setRole(address, `${role} on ${Network.Spec.Name}`);
    }
  }

  /** Replaces the ids and addresses in `text` by their roles. */
  withRoles(text: string): string {
    const known = [...this.#roles.keys()].sort((a, b) => b.length - a.length);
    const pattern = new RegExp(`\\b(?:${known.join('|').replaceAll('.', '\\.')})\\b`, 'g');
    return text.replace(pattern, (found) => this.#roles.get(found) ?? found);
  }
}
