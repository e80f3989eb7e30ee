/**
 * Implements the Engine interface for Docker Engine (API 1.41 or newer). No other code uses
 * the engine's socket. Requests specify no API version, because engines drop old versions and every field used here has kept its
 * meaning since 1.41. No container state is cached.
 */
import type { Duplex } from 'node:stream';
import { EngineClient } from '../../../proto/engine/engine-client.ts';
import { type GenericResource, networkIdLabel } from '../../../proto/objects/objects.ts';
import { ignoring, isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import { type Clock, delay, type Log, type Random, silentLog } from '../../../proto/runtime/runtime.ts';
import { splitLabel } from '../../../proto/syntax/key-value.ts';
import type {
  ContainerRequest,
  ContainerState,
  Engine,
  EngineCopies,
  EngineDescription,
  EngineEvent,
  EngineLogLine,
  EngineNetworkRequest,
  FileOwner,
  LogOptions,
  PullOccasion,
  PullResult,
} from '../engine.ts';
import { ImagePuller } from '../image-puller.ts';
import { type LogConfig, withLogLimit } from '../log-limit.ts';
import { logLines } from '../stream-decoder.ts';
import { connectEngine, isLocalSocket } from './connection.ts';
import { type InspectAnswer, isUnhealthyAfterTimeout, parseContainerState } from './container-state.ts';
import { containerUser } from './container-user.ts';
import { addressesInUse, connectedContainers, containersAt } from './docker-addresses.ts';
import type { HoldOptions } from './docker-attachments.ts';
import { connect, reconnect, splitEndpoints } from './docker-endpoints.ts';
import { followEvents } from './docker-events.ts';
import { DockerExecs } from './docker-execs.ts';
import { DockerHost, findEngineDirectories, type StorageInfo } from './docker-host.ts';
import { DockerImages } from './docker-images.ts';
import { DockerMemory } from './docker-memory.ts';
import { DockerPauses } from './docker-pauses.ts';
import { readListening } from './docker-sockets.ts';
import { DockerStats } from './docker-stats.ts';
import { DockerStorage } from './docker-storage.ts';
import { DockerVolumes } from './docker-volumes.ts';
import { mayBeOutOfMemory, NodeKills, outOfMemoryRetryMs } from './out-of-memory.ts';
import type { PullRecord } from './pull-record.ts';
import { DockerRuntimeTests } from './runtime-tests.ts';

const removalRetryMs = 100;
const networkRetryMs = [25, 50, 100, 200, 400, 800];
const containerdTimeoutMs = 2_000;

interface NetworkAnswer {
  Id: string;
  Name: string;
  Created?: string;
  Labels?: Record<string, string> | null;
}

export interface DockerEngineOptions {
  /** The engine's address, such as /var/run/docker.sock, unix:///… or tcp://host:2375. */
  readonly address: string;
  readonly clock: Clock;
  readonly random: Random;
  readonly log?: Log;
  /** The command line of shoal-pause. Without it, containers can't be paused. */
  readonly pauseProgram?: readonly string[];
  /** Without this, one-off containers can't run. */
  readonly hold?: HoldOptions;
  readonly pulls?: PullRecord;
}

export class DockerEngine implements Engine {
  readonly copies: EngineCopies;
  readonly execs: DockerExecs;
  readonly runtimeTests: DockerRuntimeTests;
  readonly host: DockerHost;
  readonly listening = readListening;
  readonly memory: DockerMemory | undefined;
  readonly meter: DockerStats;
  readonly nodeKills: NodeKills;
  readonly pauses: DockerPauses | undefined;
  readonly storage: DockerStorage;
  readonly volumes: DockerVolumes;
  readonly #address: string;
  readonly #api: EngineClient;
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #log: Log;
  readonly #images: DockerImages;
  readonly #puller: ImagePuller;
  /** The engine's default log driver and options. They change only when the engine restarts. */
  #logDefaults: Promise<LogConfig> | undefined;
  #containerdHungAtMs = 0;

  constructor(options: DockerEngineOptions) {
    this.#address = options.address;
    this.#api = new EngineClient({ clock: options.clock, connectEngine: () => this.connect() });
    this.execs = new DockerExecs(this.#api, options.hold);
    this.runtimeTests = new DockerRuntimeTests(this.#api, (container) => this.remove(container));
    this.host = new DockerHost(this.#api);
    this.memory = isLocalSocket(options.address) ? new DockerMemory(this.#api, options.clock) : undefined;
    this.meter = new DockerStats(this.#api);
    this.nodeKills = new NodeKills(options.clock);
    const { pauseProgram, address } = options;
    this.pauses = pauseProgram && new DockerPauses(this.#api, [...pauseProgram, '--engine', address]);
    this.storage = new DockerStorage(this.#api, options.pulls);
    this.volumes = new DockerVolumes(this.#api, isLocalSocket(options.address));
    this.#clock = options.clock;
    this.#random = options.random;
    this.#log = options.log ?? silentLog;
    this.#images = new DockerImages(this.#api);
    this.copies = this.#images;
    this.#puller = new ImagePuller(
      options.pulls?.watching(this.#images) ?? this.#images,
      options.clock,
      this.#log,
    );
  }

  async describe(): Promise<EngineDescription> {
    const info = await this.#api.get<
      StorageInfo & {
        ID: string;
        Name: string;
        Architecture: string;
        OSType: string;
        NCPU: number;
        MemTotal: number;
        ServerVersion: string;
        Labels?: string[] | null;
        Plugins?: Record<string, string[] | null>;
        GenericResources?: GenericResource[] | null;
        DiscoveredDevices?: { ID: string }[] | null;
        Runtimes?: Record<string, unknown> | null;
        FirewallBackend?: { Driver?: string } | null;
        SecurityOptions?: string[] | null;
        /** Only Podman has this field. */
        BuildahVersion?: string;
      }
    >('/info');
    const Device = (info.DiscoveredDevices ?? []).map(({ ID }) => ID);
    const Runtime = Object.keys(info.Runtimes ?? {}).filter((name) => name === 'nvidia');
    const plugins = Object.entries({ ...info.Plugins, Device, Runtime })
      .flatMap(([type, names]) => (names ?? []).map((name) => ({ type, name })))
      .sort((a, b) => (a.type === b.type ? (a.name < b.name ? -1 : 1) : a.type < b.type ? -1 : 1));
    const isFromSnap = info.DockerRootDir?.startsWith('/var/snap/');
    return {
      unsupported: info.BuildahVersion !== undefined ? 'Podman' : isFromSnap ? 'Docker from snap' : undefined,
      engineId: info.ID,
      hostname: info.Name,
      platform: { Architecture: info.Architecture, OS: info.OSType },
      nanoCpus: info.NCPU * 1e9,
      memoryBytes: info.MemTotal,
      engineVersion: info.ServerVersion,
      labels: Object.fromEntries((info.Labels ?? []).map(splitLabel)),
      plugins,
      genericResources: info.GenericResources ?? [],
      directories: await findEngineDirectories(info),
      // Match the prefix, because with firewalld the driver is named "nftables+firewalld".
      usesNftables: info.FirewallBackend?.Driver?.startsWith('nftables') === true,
      usesSelinux: info.SecurityOptions?.includes('name=selinux') === true,
      remappedRoot: remappedRootOf(info.SecurityOptions ?? [], info.DockerRootDir ?? ''),
    };
  }

  pull(
    image: string,
    registryAuth: string | undefined,
    signal: AbortSignal,
    occasion?: PullOccasion,
  ): Promise<PullResult> {
    return this.#puller.ensure(image, registryAuth, signal, occasion);
  }

  imageVolumes(image: string): Promise<readonly string[] | undefined> {
    return this.#images.volumesOf(image);
  }

  imageDigests(imageId: string): Promise<readonly string[]> {
    return this.#images.digestsOf(imageId);
  }

  /** If a network can't be connected, the incomplete container is removed. */
  async create(request: ContainerRequest): Promise<{ readonly id: string }> {
    const { atCreation, afterwards } = await splitEndpoints(this.#api, request);
    // A probe may fail because of its own request's image, so the next request probes again.
    const probe = () => this.#probeLogDefaults(request);
    this.#logDefaults = this.#logDefaults?.catch(probe) ?? probe();
    const host = request.config.HostConfig as { LogConfig?: LogConfig } | undefined;
    const LogConfig = withLogLimit(host?.LogConfig, await this.#logDefaults);
    const { Id: id } = await this.#api.post<{ Id: string }>(
      '/containers/create',
      {
        ...request.config,
        HostConfig: { ...host, LogConfig },
        Image: request.image,
        Labels: request.labels,
        NetworkingConfig: { EndpointsConfig: Object.fromEntries(atCreation) },
      },
      { name: request.name },
    );
    try {
      await connect(this.#api, id, afterwards);
    } catch (error) {
      await this.remove(id).catch((removal: unknown) =>
        this.#log.warn(
          { container: id, reason: messageOf(removal) },
          'cannot remove an incomplete container',
        ),
      );
      throw error;
    }
    return { id };
  }

  /** The engine shows its log options only in a container that was created without any. That container never starts. */
  async #probeLogDefaults(request: ContainerRequest): Promise<LogConfig> {
    const name = `${request.name}.log-probe`;
    // A daemon that was killed may have left the container behind.
    await this.remove(name);
    await this.#api.post('/containers/create', { Image: request.image, Entrypoint: ['true'] }, { name });
    const { HostConfig } = await this.#inspect(name).finally(() => this.remove(name));
    return HostConfig?.LogConfig ?? {};
  }

  userOf(containerId: string): Promise<FileOwner | undefined> {
    return containerUser(this.#api, containerPath(containerId));
  }

  async reconnect(containerId: string, request: ContainerRequest): Promise<boolean> {
    return reconnect(this.#api, await this.#inspect(containerId), request);
  }

  async start(containerId: string): Promise<void> {
    await this.#api.post(containerPath(containerId, '/start'));
  }

  async stop(containerId: string, graceMs: number): Promise<void> {
    const query = { t: Math.ceil(graceMs / 1000) };
    await this.#api.post(containerPath(containerId, '/stop'), undefined, query);
  }

  async signal(containerId: string, signal: string): Promise<void> {
    await this.#api.post(containerPath(containerId, '/kill'), undefined, { signal });
  }

  async remove(containerId: string): Promise<void> {
    try {
      await this.#api
        .delete(containerPath(containerId), { v: true, force: true })
        .catch(ignoring('not-found'));
    } catch (error) {
      if (!isShoalError(error, 'already-exists') || !/already in progress/.test(messageOf(error)))
        throw error;
      // Repeats the request instead of waiting for the other removal, because that removal may fail.
      await delay(this.#clock, removalRetryMs);
      await this.remove(containerId);
    }
  }

  async inspect(containerId: string): Promise<ContainerState> {
    let answer = await this.#inspect(containerId);
    for (const waitMs of outOfMemoryRetryMs) {
      if (!mayBeOutOfMemory(answer, this.#clock.now())) break;
      await delay(this.#clock, waitMs);
      answer = await this.#inspect(containerId);
    }
    if (isUnhealthyAfterTimeout(answer)) await this.#probeContainerd();
    const state = parseContainerState(answer, this.#containerdHungAtMs);
    const memoryKillAtMs = this.nodeKills.lastKillAt(answer);
    return {
      ...state,
      ...(memoryKillAtMs && { memoryKillAtMs }),
      ...(this.nodeKills.hasHit(answer) && { isKilledByNode: true }),
    };
  }

  /** The engine asks containerd for its version. */
  async #probeContainerd(): Promise<void> {
    await this.#api.request({ method: 'GET', path: '/version' }, containerdTimeoutMs).catch(() => {
      this.#containerdHungAtMs = this.#clock.now();
    });
  }

  /** The engine does not report its start time. It recreates the default network at each start, so that network's age is used instead. */
  async endedWithEngine(containerId: string): Promise<boolean | undefined> {
    const { LiveRestoreEnabled } = await this.#api.get<{ LiveRestoreEnabled?: boolean }>('/info');
    if (LiveRestoreEnabled) return false;
    const bridge = (await this.#networks({ name: ['bridge'] })).find(({ Name }) => Name === 'bridge');
    if (bridge?.Created === undefined) return undefined;
    const { FinishedAt = '' } = (await this.#inspect(containerId)).State;
    return Date.parse(FinishedAt) <= Date.parse(bridge.Created);
  }

  async list(labels: Readonly<Record<string, string>>): Promise<readonly ContainerState[]> {
    const filters = JSON.stringify({ label: labelFilters(labels) });
    const found = await this.#api.get<{ Id: string }[]>('/containers/json', { all: true, filters });
    const states = await Promise.all(found.map(({ Id }) => this.inspect(Id).catch(ignoring('not-found'))));
    return states.filter((state) => state !== undefined);
  }

  async *logs(containerId: string, options: LogOptions, signal: AbortSignal): AsyncIterable<EngineLogLine> {
    const { Config, HostConfig } = await this.#inspect(containerId);
    const hasDetails = addsDetails(HostConfig?.LogConfig?.Config);
    const source = await this.#api.stream({
      method: 'GET',
      path: containerPath(containerId, '/logs'),
      query: {
        stdout: options.stdout,
        stderr: options.stderr,
        follow: options.follow,
        timestamps: true,
        details: hasDetails,
        since: options.since,
        tail: options.tail ?? 'all',
      },
      signal,
    });
    try {
      yield* logLines(source, { isTerminal: Config.Tty === true, hasDetails });
    } catch (error) {
      if (!signal.aborted) throw error;
    } finally {
      source.destroy();
    }
  }

  /**
   * Two daemons may create the same network at once. If the engine rejects the second request, both daemons use the first network. If the engine creates
   * both networks, both daemons keep the network with the smaller id.
   */
  async ensureNetwork(request: EngineNetworkRequest): Promise<string> {
    const existing = await this.#networkLike(request);
    if (existing !== undefined) return existing.Id;
    try {
      await this.#createNetwork(request);
    } catch (error) {
      const other = isTaken(error) ? await this.#awaitNetwork(request) : undefined;
      if (other === undefined) throw error;
      return other.Id;
    }
    const made = await this.#networkLike(request);
    if (made === undefined) throw new ShoalError('not-found', `network ${request.name} not found`);
    return made.Id;
  }

  async removeNetwork(name: string, endedLabel?: string): Promise<boolean> {
    // Check for containers first. The engine would remove a network that only stopped containers use, and those containers could then not restart.
    const users = await this.#api.get<{ State?: string; Labels?: Record<string, string> | null }[]>(
      '/containers/json',
      { all: true, filters: JSON.stringify({ network: [name] }) },
    );
    const isEnded = ({ State, Labels }: (typeof users)[number]) =>
      endedLabel !== undefined && State === 'exited' && Labels?.[endedLabel] !== undefined;
    if (!users.every(isEnded)) return false;
    try {
      await this.#api.delete(`/networks/${encodeURIComponent(name)}`);
    } catch (error) {
      if (isShoalError(error, 'not-found')) return true;
      if (isShoalError(error) && /active endpoints|in use/.test(error.message)) return false;
      throw error;
    }
    return true;
  }

  addressesInUse(): Promise<ReadonlySet<string>> {
    return addressesInUse(this.#api);
  }

  containersAt(addresses: ReadonlySet<string>) {
    return containersAt(this.#api, addresses);
  }

  async connectedContainers() {
    const networks = await this.#networks({ label: [networkIdLabel] });
    return connectedContainers(
      this.#api,
      new Map(networks.map(({ Id, Labels }) => [Id, Labels?.[networkIdLabel]])),
    );
  }

  async disconnect(containerId: string, engineNetworkId: string): Promise<void> {
    await this.#api.post(`/networks/${engineNetworkId}/disconnect`, { Container: containerId });
  }

  async listNetworks(labels: Readonly<Record<string, string>>) {
    const found = await this.#networks({ label: labelFilters(labels) });
    return found.map(({ Name, Labels }) => ({ name: Name, labels: Labels ?? {} }));
  }

  watch(listener: (event: EngineEvent) => void, signal: AbortSignal): void {
    const onEvent = (event: EngineEvent) => {
      if (event.kind === 'engine-lost' || event.kind === 'engine-back') this.#logDefaults = undefined;
      if (event.kind === 'engine-back') this.memory?.forgetLayout();
      listener(event);
    };
    this.nodeKills.follow(signal);
    void followEvents({ api: this.#api, address: this.#address, random: this.#random }, onEvent, signal);
  }

  connect(): Promise<Duplex> {
    return connectEngine(this.#address);
  }

  async facts() {
    const [info, version] = await Promise.all([
      this.#api.get<Record<string, unknown>>('/info'),
      this.#api.get<Record<string, unknown>>('/version'),
    ]);
    return { info, version };
  }

  #inspect(containerId: string): Promise<InspectAnswer> {
    return this.#api.get<InspectAnswer>(containerPath(containerId, '/json'));
  }

  #networks(filters: Readonly<Record<string, readonly string[]>>): Promise<NetworkAnswer[]> {
    return this.#api.get<NetworkAnswer[]>('/networks', { filters: JSON.stringify(filters) });
  }

  /** Finds the network with the request's name and labels. Of several matches, only the network with the smallest id is kept. */
  async #networkLike(request: EngineNetworkRequest): Promise<NetworkAnswer | undefined> {
    const labels = labelFilters(request.labels);
    const found = (await this.#networks({ label: labels })).filter(({ Name }) => Name === request.name);
    found.sort((a, b) => (a.Id < b.Id ? -1 : 1));
    for (const duplicate of found.slice(1)) await this.removeNetwork(duplicate.Id);
    return found[0];
  }

  /** Waits for a network that another client is creating, because the engine lists a network only once it is complete. */
  async #awaitNetwork(request: EngineNetworkRequest): Promise<NetworkAnswer | undefined> {
    for (const waitMs of networkRetryMs) {
      const found = await this.#networkLike(request);
      if (found !== undefined) return found;
      await delay(this.#clock, waitMs);
    }
    return this.#networkLike(request);
  }

  async #createNetwork(request: EngineNetworkRequest): Promise<void> {
    const configs = request.subnets.map(({ subnet, gateway, ipRange }) => ({
      Subnet: subnet,
      ...(gateway === undefined ? {} : { Gateway: gateway }),
      ...(ipRange === undefined ? {} : { IPRange: ipRange }),
    }));
    await this.#api.post('/networks/create', {
      Name: request.name,
      CheckDuplicate: true,
      Driver: 'bridge',
      Internal: request.internal,
      EnableIPv6: request.subnets.some(({ subnet }) => subnet.includes(':')),
      Options: request.options,
      Labels: request.labels,
      ...(configs.length === 0 ? {} : { IPAM: { Driver: 'default', Config: configs } }),
    });
  }
}

/** Returns the host uid and gid of root under `userns-remap`. The engine shows them only in its data directory: /var/lib/docker/UID.GID. */
function remappedRootOf(securityOptions: readonly string[], directory: string): FileOwner | undefined {
  const ids = securityOptions.includes('name=userns') && /\/(\d+)\.(\d+)$/.exec(directory);
  return ids ? { uid: Number(ids[1]), gid: Number(ids[2]) } : undefined;
}

/** Whether the engine rejected a network because another network has the same name or subnet. */
function isTaken(error: unknown): boolean {
  return isShoalError(error) && error.code !== 'unavailable' && /overlap|already exists/.test(error.message);
}

function containerPath(containerId: string, rest = ''): string {
  return `/containers/${encodeURIComponent(containerId)}${rest}`;
}

function labelFilters(labels: Readonly<Record<string, string>>): string[] {
  return Object.entries(labels).map(([key, value]) => (value === '' ? key : `${key}=${value}`));
}

/** Whether the log driver adds attributes to each line. */
function addsDetails(options: Record<string, string> | null | undefined): boolean {
  return Object.keys(options ?? {}).some((name) => /^(labels|env|tag)/.test(name));
}
