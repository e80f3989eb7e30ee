/**
 * The cluster under measurement, either Shoal or Docker Swarm, on the hosts of a lab. Both get the same requests over Docker's
 * API, so that the client overhead is the same.
 */
import { request } from 'node:http';
import { text as readText } from 'node:stream/consumers';
import type { ClusterNode, Task } from '../../proto/objects/objects.ts';
import { formCluster } from '../lab/cluster.ts';
import { Lab, type LabHost, waitClosely } from '../lab/lab.ts';
import { sized } from './bench-options.ts';

export type Side = 'ours' | 'peer';

const requestTimeoutMs = sized(5_000, 30_000);
/** Differs from shoald's port 2377, so that Swarm and Shoal can run on one host. */
const swarmPort = 2387;

/** The task fields that appear in a task list. */
export type ListedTask = Pick<Task, 'ID' | 'NodeID' | 'Slot' | 'DesiredState' | 'Status'>;

export class MeasuredCluster {
  readonly side: Side;
  readonly lab: Lab;
  readonly hosts: readonly LabHost[];

  constructor(side: Side, lab: Lab, hosts: readonly LabHost[] = lab.hosts) {
    this.side = side;
    this.lab = lab;
    this.hosts = hosts;
  }

  /** Forms a cluster of the hosts, with this number of managers. */
  async form(managers: number): Promise<void> {
    if (this.side === 'ours') return formCluster(this, managers);
    await this.lab.allow(swarmPort);
    const [first, ...others] = this.hosts;
    await first!.engine(...swarmInit(first!));
    for (const [index, host] of others.entries()) {
      const role = index + 1 < managers ? 'manager' : 'worker';
      const token = (await first!.engine('swarm', 'join-token', '-q', role)).stdout.trim();
      const addresses = ['--advertise-addr', host.address, '--listen-addr', swarmAddress(host)];
      await host.engine('swarm', 'join', ...addresses, '--token', token, swarmAddress(first!));
    }
    await this.allReady(first!, 60_000);
  }

  /** Waits until `observer` shows every node as ready and every manager as reachable. */
  async allReady(observer: LabHost, boundMs: number): Promise<void> {
    await waitClosely('all nodes to be ready', boundMs, async () => {
      const nodes = await this.nodes(observer);
      return (
        nodes.length === this.hosts.length &&
        nodes.every(({ Status }) => Status.State === 'ready') &&
        nodes.every((node) => (node.ManagerStatus?.Reachability ?? 'reachable') === 'reachable')
      );
    });
  }

  async boot(host: LabHost): Promise<void> {
    await host.powerOn();
    if (this.side === 'ours') await host.startShoald();
  }

  nodes(observer: LabHost): Promise<ClusterNode[]> {
    return this.#call<ClusterNode[]>(observer, 'GET', '/nodes');
  }

  async leader(observer: LabHost): Promise<LabHost> {
    const leader = (await this.nodes(observer)).find((node) => node.ManagerStatus?.Leader);
    const host = this.hosts.find(({ name }) => name === leader?.Description.Hostname);
    if (host === undefined) throw new Error('the node list has no leader');
    return host;
  }

  /** Creates a service whose tasks only sleep, and returns its id. */
  async createService(observer: LabHost, name: string, replicas: number): Promise<string> {
    const { ID } = await this.#call<{ ID: string }>(observer, 'POST', '/services/create', {
      Name: name,
      TaskTemplate: {
        ContainerSpec: { Image: 'busybox:lab', Args: ['sleep', '1000000'], StopGracePeriod: 1e9 },
      },
      Mode: { Replicated: { Replicas: replicas } },
    });
    return ID;
  }

  /** Removes the service, and waits until no task container is left on any host. */
  async removeService(observer: LabHost, id: string): Promise<void> {
    await this.#call(observer, 'DELETE', `/services/${id}`);
    await waitClosely('the containers to be gone', 120_000, async () => {
      const left = await Promise.all(this.hosts.map((host) => host.engine('ps', '-aq')));
      return left.every(({ stdout }) => stdout.trim() === '');
    });
  }

  tasks(observer: LabHost, serviceId: string): Promise<ListedTask[]> {
    const filters = JSON.stringify({ service: { [serviceId]: true } });
    return this.#call<ListedTask[]>(observer, 'GET', `/tasks?filters=${encodeURIComponent(filters)}`);
  }

  /** Returns the service's running tasks, except on the node `lostNodeId`. */
  async runningTasks(observer: LabHost, serviceId: string, lostNodeId?: string): Promise<ListedTask[]> {
    return (await this.tasks(observer, serviceId)).filter(
      (task) =>
        task.DesiredState === 'running' && task.Status.State === 'running' && task.NodeID !== lostNodeId,
    );
  }

  /** Returns the number of slots with a running task, ignoring the node `lostNodeId`. */
  async runningSlots(observer: LabHost, serviceId: string, lostNodeId?: string): Promise<number> {
    const running = await this.runningTasks(observer, serviceId, lostNodeId);
    return new Set(running.map(({ Slot }) => Slot)).size;
  }

  /** Makes a small change, which needs a leader. */
  async write(observer: LabHost, name: string): Promise<void> {
    await this.#call(observer, 'POST', '/configs/create', { Name: name, Data: 'eA==' });
  }

  #call<T>(host: LabHost, method: string, path: string, body?: unknown): Promise<T> {
    const socketPath = this.side === 'ours' ? host.shoalSocket : host.dockerSocket;
    return callApi<T>(socketPath, method, path, body);
  }
}

function swarmAddress(host: LabHost): string {
  return `${host.address}:${swarmPort}`;
}

function swarmInit(host: LabHost): string[] {
  return ['swarm', 'init', '--advertise-addr', swarmAddress(host), '--listen-addr', swarmAddress(host)];
}

/** Sends a request without an API version in its path, so that each daemon uses its newest version. */
async function callApi<T>(socketPath: string, method: string, path: string, body: unknown): Promise<T> {
  const payload = body === undefined ? undefined : JSON.stringify(body);
  const headers = payload === undefined ? {} : { 'Content-Type': 'application/json' };
  return new Promise<T>((resolve, reject) => {
    const signal = AbortSignal.timeout(requestTimeoutMs);
    const sent = request({ socketPath, method, path, headers, signal, agent: false }, (response) => {
      readText(response).then((text) => {
        const status = response.statusCode ?? 0;
        if (status < 200 || status > 299) reject(new Error(`${method} ${path}: ${status} ${text}`));
        else resolve((text === '' ? undefined : JSON.parse(text)) as T);
      }, reject);
    });
    sent.on('error', reject);
    sent.end(payload);
  });
}

/**
 * Starts a lab with this number of hosts, and removes it when the bench is interrupted. The lab has no registry, so Docker Swarm
 * is configured to prefer the local image instead of querying a registry for each task.
 */
export async function labUp(
  hosts: number,
  up: (hosts: number, name: string) => Promise<Lab> = Lab.up,
): Promise<Lab> {
  process.env.DOCKER_SERVICE_PREFER_OFFLINE_IMAGE = '1';
  const lab = await up(hosts, 'shoal-bench');
  // Opens the port of Docker Swarm's managers.
  await lab.allow(2387);
  const end = (): void => {
    lab.down().finally(() => process.exit(2));
  };
  for (const signal of ['SIGINT', 'SIGTERM'] as const) process.removeAllListeners(signal).once(signal, end);
  return lab;
}
