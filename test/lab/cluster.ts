/** A Shoal cluster on the lab's hosts, used through its API. */
import { ApiClient } from '../../cli/client/api-client.ts';
import type { ListedTask } from '../../cli/output/task-table.ts';
import type { Cluster, ClusterNode, Service } from '../../proto/objects/objects.ts';
import { type Lab, type LabHost, type ShoaldOptions, waitFor } from './lab.ts';

/** A client of the API of the daemon on `host`. */
export function clientOf(host: LabHost): ApiClient {
  return new ApiClient({ kind: 'unix', path: host.shoalSocket });
}

/** Starts shoald on every host and forms a cluster. The first `managers` hosts become managers, and the others workers. */
export async function formCluster(
  lab: { readonly hosts: readonly LabHost[] },
  managers: number,
  options: ShoaldOptions = {},
): Promise<void> {
  await Promise.all(lab.hosts.map((host) => host.startShoald(options)));
  const [first, ...others] = lab.hosts;
  await first!.shoal('swarm', 'init', '--advertise-addr', first!.address);
  const { JoinTokens: tokens } = await clientOf(first!).get<Cluster>('/swarm');
  for (const [index, host] of others.entries()) {
    const JoinToken = index + 1 < managers ? tokens.Manager : tokens.Worker;
    await clientOf(host).post('/swarm/join', { RemoteAddrs: [`${first!.address}:2377`], JoinToken });
  }
  await waitForNodes(lab.hosts, managers);
}

/** Waits until the first host lists a ready node for each host, and `managers` reachable managers. */
export async function waitForNodes(hosts: readonly LabHost[], managers: number): Promise<void> {
  await waitFor('all nodes to be ready and all managers reachable', 30_000, async () => {
    const nodes = await nodesSeenBy(hosts[0]!);
    const reachable = nodes.filter((node) => node.ManagerStatus?.Reachability === 'reachable');
    return nodes.filter(isReady).length === hosts.length && reachable.length === managers;
  });
}

/** Whether the node's state is ready. */
export function isReady(node: ClusterNode): boolean {
  return node.Status.State === 'ready';
}

export function nodesSeenBy(host: LabHost): Promise<ClusterNode[]> {
  return clientOf(host).get<ClusterNode[]>('/nodes');
}

/** Returns the host that `observer` lists as the leader. */
export async function leaderHost(lab: Lab, observer: LabHost): Promise<LabHost> {
  const nodes = await nodesSeenBy(observer);
  const name = nodes.find((node) => node.ManagerStatus?.Leader)?.Description.Hostname;
  const host = lab.hosts.find((candidate) => candidate.name === name);
  if (!host) throw new Error(`no host is shown as the leader (${name ?? 'none'})`);
  return host;
}

/** All tasks of a service. */
export async function tasksOf(observer: LabHost, service: string): Promise<ListedTask[]> {
  const client = clientOf(observer);
  const { ID } = await client.get<Service>(`/services/${service}`);
  return client.get<ListedTask[]>('/tasks', { filters: JSON.stringify({ service: { [ID]: true } }) });
}

/** Returns a service's running tasks as the managers list them, except on the host `lost`. */
export async function runningTasks(observer: LabHost, service: string, lost?: string): Promise<ListedTask[]> {
  const [tasks, nodes] = await Promise.all([tasksOf(observer, service), nodesSeenBy(observer)]);
  const lostId = nodes.find((node) => node.Description.Hostname === lost)?.ID;
  return tasks.filter(
    (task) => task.DesiredState === 'running' && task.Status.State === 'running' && task.NodeID !== lostId,
  );
}

/** The ids of an engine's running containers that belong to tasks, sorted. */
export async function containersOn(host: LabHost): Promise<string[]> {
  const filter = ['--filter', 'label=com.docker.swarm.task.id'];
  const { stdout } = await host.engine('ps', '-q', '--no-trunc', ...filter);
  return stdout.split('\n').filter(Boolean).sort();
}

/** Returns the id, start time and restart count of each container. The result changes when any container restarts. */
export async function containerFingerprint(host: LabHost): Promise<string[]> {
  const ids = await containersOn(host);
  if (ids.length === 0) return [];
  const format = '{{.Id}} {{.State.StartedAt}} {{.RestartCount}}';
  const { stdout } = await host.engine('inspect', '--format', format, ...ids);
  return stdout.split('\n').filter(Boolean).sort();
}
