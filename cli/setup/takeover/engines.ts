/** Asks and changes the Docker Engines of the named hosts, and their Swarm. */
import { createHash, X509Certificate } from 'node:crypto';
import type { Info, ListedNode } from '../../../proto/api/docker.ts';
import { isUsualSocket } from '../../../proto/engine/socket-paths.ts';
import { taskIdLabel } from '../../../proto/objects/container-labels.ts';
import type { NodeAvailability } from '../../../proto/objects/objects.ts';
import { isLive } from '../../../proto/objects/task-state.ts';
import { ignoring, ShoalError } from '../../../proto/runtime/errors.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import type { ApiClient } from '../../client/api-client.ts';
import { valuesIn } from '../facts.ts';
import { type Fleet, together, update } from '../fleet.ts';
import { takeoverCommand } from '../programs/programs.ts';
import type { Run } from '../setup.ts';
import { type Layout, lackingServices, type Workload } from './layout.ts';
import type {
  EngineContainer,
  EngineHost,
  EngineVolume,
  StandaloneContainer,
  Survey,
  TakeoverRecord,
} from './record.ts';

/** Tasks may have long grace periods, and databases long health checks. */
const stopTimeoutMs = 30 * 60_000;
const startTimeoutMs = 5 * 60_000;

export async function survey(fleet: Fleet): Promise<Survey> {
  const { hosts, cluster } = await fleet.survey();
  fleet.refuse(
    hosts
      .filter(({ has }) => !has.includes('docker-socket'))
      .map(({ name }) => `${name}: Docker does not run there`),
  );
  const examined = hosts.map(async (host): Promise<EngineHost> => {
    const remote = fleet.host(host.name);
    const info = await remote.engine.get<Info & { DockerRootDir: string; LiveRestoreEnabled: boolean }>(
      '/info',
    );
    const output = await remote.run(takeoverCommand('facts', info.DockerRootDir));
    const file = (key: string) => filesIn(output, key)[0];
    const certificate = file('certificate');
    return {
      ...host,
      engineSwarm: info.Swarm,
      engineRoot: info.DockerRootDir,
      hasLiveRestore: info.LiveRestoreEnabled,
      dataPathAddress: JSON.parse(file('settings') ?? '{}').DataPathAddr ?? '',
      systemFolders: valuesIn(output, 'system'),
      volumes: (await remote.engine.get<{ Volumes: EngineVolume[] | null }>('/volumes')).Volumes ?? [],
      containers: await remote.engine.get('/containers/json'),
      standalone: await standaloneContainers(remote.engine),
      engineNetworks: await remote.engine.get('/networks'),
      upstreams: valuesIn(output, 'nameserver'),
      firewallRules:
        host.firewall && host.firewall.kind !== 'other' ? host.firewall.rules : valuesIn(output, 'rule'),
      record: JSON.parse(file('record') ?? 'null') ?? undefined,
      savedUntilMs: certificate ? Date.parse(new X509Certificate(certificate).validTo) : undefined,
    };
  });
  return { hosts: await Promise.all(examined), cluster };
}

async function standaloneContainers(engine: ApiClient): Promise<StandaloneContainer[]> {
  const listed = await engine.get<(EngineContainer & { Id: string })[]>('/containers/json', { all: 'true' });
  const containers: StandaloneContainer[] = [];
  for (const { Id } of listed.filter(({ Labels }) => !Labels?.[taskIdLabel])) {
    const container = await inspectContainer(engine, Id);
    if (container) containers.push(container);
  }
  return containers;
}

interface InspectedContainer {
  readonly Name: string;
  readonly State: { readonly Running: boolean; readonly ExitCode: number };
  readonly HostConfig: {
    readonly AutoRemove: boolean;
    readonly NetworkMode: string;
    readonly Dns: readonly string[] | null;
  };
  readonly Mounts: readonly { readonly Source: string }[] | null;
  readonly NetworkSettings: { readonly Networks: StandaloneContainer['endpoints'] | null };
}

/** Undefined if the container has been removed. */
export async function inspectContainer(
  engine: ApiClient,
  id: string,
): Promise<StandaloneContainer | undefined> {
  const found = await engine.get<InspectedContainer>(`/containers/${id}/json`).catch(ignoring('not-found'));
  if (!found) return undefined;
  const { Name, State, HostConfig, Mounts, NetworkSettings } = found;
  const endpoints = Object.entries(NetworkSettings.Networks ?? {}).map(
    ([network, { IPAMConfig, Aliases, Links, GwPriority }]) => [
      network,
      { IPAMConfig, Aliases, Links, GwPriority },
    ],
  );
  return {
    id,
    name: Name.slice(1),
    isRunning: State.Running,
    hasFailed: State.ExitCode !== 0,
    isRemovedAtStop: HostConfig.AutoRemove,
    mountsSocket: Mounts?.some(({ Source }) => isUsualSocket(Source)) ?? false,
    nameservers: HostConfig.Dns ?? [],
    firstNetwork: HostConfig.NetworkMode,
    endpoints: Object.fromEntries(endpoints),
  };
}

export function filesIn(output: string, key: string): string[] {
  return valuesIn(output, key).map((value) => Buffer.from(value, 'base64').toString());
}

/** Saves `changed` with the next serial number, and returns it. */
export async function saveNext(
  fleet: Fleet,
  hosts: readonly EngineHost[],
  changed: TakeoverRecord,
): Promise<TakeoverRecord> {
  const record = { ...changed, serial: changed.serial + 1 };
  const bytes = Buffer.from(JSON.stringify(record));
  await together(
    hosts.map(({ name, engineRoot }) => fleet.host(name).run(takeoverCommand('record', engineRoot), [bytes])),
  );
  return record;
}

export function digestOf(key: string): string {
  return createHash('sha256').update(key).digest('hex');
}

/** The Swarm could tell its key, but a user without the key could not bring the Swarm back after an interruption. */
export async function askUnlockKey({ questions }: Run, digest: string): Promise<string> {
  const key = (await questions.secret('Unlock key of the Swarm: ')).trim();
  if (digestOf(key) === digest) return key;
  throw new ShoalError(
    'invalid-argument',
    `nothing was changed: the Swarm has autolock, and ${key ? 'that is not its unlock key' : 'its unlock key is needed'}. Enter the key of "docker swarm unlock-key" in a terminal, or pass it on standard input`,
  );
}

/** `api` is a manager of the Swarm or of Shoal. */
export async function readWorkload(api: ApiClient): Promise<Workload> {
  return {
    services: await api.get('/services'),
    tasks: await api.get('/tasks'),
    nodes: await api.get('/nodes'),
  };
}

/** Sets the availability of each node of the Swarm, which `wanted` gets by its host name. */
export async function setAvailability(
  engine: ApiClient,
  wanted: (hostname: string) => NodeAvailability,
): Promise<void> {
  for (const { ID, Description, Spec } of await engine.get<ListedNode[]>('/nodes')) {
    const Availability = wanted(Description.Hostname);
    if (Spec.Availability !== Availability)
      await update<ListedNode>(engine, `/nodes/${ID}`, (spec) => ({ ...spec, Availability }));
  }
}

/** Waits until the only containers of tasks are those that `api` wants to run, or until there are none if `api` is absent. */
export function untilStopped(fleet: Fleet, hosts: readonly EngineHost[], manager: string, api?: ApiClient) {
  return fleet.until(fleet.host(manager), stopTimeoutMs, async () => {
    const tasks = api ? await api.get<Workload['tasks']>('/tasks') : [];
    const live = tasks.filter(isLive).map(({ ID }) => ID);
    const filters = JSON.stringify({ label: [taskIdLabel] });
    const lists = hosts.map(({ name }) =>
      fleet.host(name).engine.get<EngineContainer[]>('/containers/json', { filters }),
    );
    const left = (await Promise.all(lists))
      .flat()
      .filter(({ Labels }) => !live.includes(Labels![taskIdLabel]!));
    return left.length > 0
      ? `${shortList(left.map(({ Names }) => Names[0]!.slice(1)))} still running`
      : undefined;
  });
}

/** `hint` says how to find out why a service does not start. */
export function untilStarted(fleet: Fleet, manager: string, api: ApiClient, before: Layout, hint: string) {
  return fleet.until(fleet.host(manager), startTimeoutMs, async () => {
    const lacking = lackingServices(await readWorkload(api), before);
    return lacking.length > 0 ? `fewer tasks run than before in ${shortList(lacking)}. ${hint}` : undefined;
  });
}
