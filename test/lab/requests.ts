/** Helpers for a cluster in the lab: they create services, wait for task states and errors, and send raw requests. */
import { request } from 'node:http';
import type { ListedTask } from '../../cli/output/task-table.ts';
import type { ClusterNode, Service } from '../../proto/objects/objects.ts';
import { clientOf, nodesSeenBy, tasksOf } from './cluster.ts';
import { type LabHost, type Output, waitFor } from './lab.ts';

/** The image and command of a container that does nothing, and exits immediately on SIGTERM. */
export const idle = ['busybox:lab', 'sh', '-c', 'trap "exit 0" TERM; while :; do sleep 1000000 & wait; done'];

/** The image and command of a web server that answers with `text`, by default with its host name. */
export function webServer(text = '$(hostname)'): string[] {
  return [
    'busybox:lab',
    'sh',
    '-c',
    `mkdir /www; echo ${text} > /www/index.html; exec httpd -f -p 80 -h /www`,
  ];
}

/** Runs `shoal service create --detach --name NAME …`, which returns before the tasks run. */
export function create(host: LabHost, name: string, ...rest: string[]): Promise<Output> {
  return host.shoal('service', 'create', '--detach', '--name', name, ...rest);
}

/** Waits until a task of the service has `reason` as its error or message, and returns that task. */
export function waitForReason(host: LabHost, service: string, reason: RegExp): Promise<ListedTask> {
  let seen: string[] = [];
  return waitFor(`a task of ${service} to say ${reason}`, 40_000, async () => {
    const tasks = await tasksOf(host, service);
    seen = tasks.map(({ Status }) => `${Status.State}: ${Status.Message ?? ''}: ${Status.Err ?? ''}`);
    const found = tasks.find(({ Status }) => reason.test(`${Status.Message ?? ''}: ${Status.Err ?? ''}`));
    if (!found) throw new Error(seen.join(' | ') || 'it has no tasks');
    return found;
  });
}

/** Waits until exactly `count` tasks of the service are meant to run and are running, and returns them. */
export function waitForRunning(host: LabHost, service: string, count: number): Promise<ListedTask[]> {
  return waitFor(`${count} tasks of ${service} to run`, 60_000, async () => {
    const wanted = (await tasksOf(host, service)).filter((task) => task.DesiredState === 'running');
    const running = wanted.filter((task) => task.Status.State === 'running');
    if (running.length === count && wanted.length === count) return running;
    throw new Error(wanted.map(({ Status }) => `${Status.State} ${Status.Err ?? ''}`).join(' | '));
  });
}

export function serviceOf(host: LabHost, name: string): Promise<Service> {
  return clientOf(host).get<Service>(`/services/${name}`);
}

/** Returns the node with this name that `observer` lists, or the newest if there are several. */
export async function nodeNamed(observer: LabHost, name: string): Promise<ClusterNode> {
  const nodes = (await nodesSeenBy(observer)).filter((node) => node.Description.Hostname === name);
  const node = nodes.sort((a, b) => b.CreatedAt.localeCompare(a.CreatedAt))[0];
  if (!node) throw new Error(`${observer.name} knows no node ${name}`);
  return node;
}

/** Returns the swarm status that the host's daemon reports. */
export async function swarmOf(
  host: LabHost,
): Promise<{ LocalNodeState: string; ControlAvailable: boolean; NodeID: string; Error: string }> {
  const { Swarm } = await clientOf(host).get<{ Swarm: Awaited<ReturnType<typeof swarmOf>> }>('/info');
  return Swarm;
}

/** Runs a command in a container, and returns its output. */
export async function runInContainer(
  host: LabHost,
  containerId: string,
  ...command: string[]
): Promise<string> {
  return (await host.engine('exec', containerId, ...command)).stdout;
}

/** Sends a request exactly as given, without a client's checks and corrections. */
export function send(
  host: LabHost,
  method: string,
  path: string,
  body?: string | Buffer,
  headers: Record<string, string> = {},
): Promise<{ status: number; text: string }> {
  return new Promise((resolve, reject) => {
    let answered = false;
    const sent = request({ socketPath: host.shoalSocket, method, path, headers }, (response) => {
      answered = true;
      const parts: Buffer[] = [];
      const end = (): void =>
        resolve({ status: response.statusCode ?? 0, text: Buffer.concat(parts).toString('utf8') });
      response.on('data', (part: Buffer) => parts.push(part));
      response.on('end', end);
      response.on('error', end);
    });
    // A server may respond and close the connection before it has read the whole body.
    sent.on('error', (error) => {
      if (!answered) reject(error);
    });
    sent.setTimeout(20_000, () => sent.destroy(new Error(`${method} ${path}: no answer in 20 s`)));
    sent.end(body);
  });
}
