/**
 * A simulated engine without real containers, for tests, runs with many nodes and `shoald --simulate`. It uses the given Clock and Random, and passes
 * test/agent/engine/compliance.ts. simulated-requests.ts lists the images and labels that define a container's behaviour.
 */
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { type Clock, delay, type Random, type Runtime } from '../../../proto/runtime/runtime.ts';
import { createdContainer } from '../created-container.ts';
import type {
  ContainerRequest,
  ContainerState,
  Engine,
  EngineDescription,
  EngineEvent,
  EngineLogLine,
  EngineNetworkRequest,
  EngineStats,
  Health,
  LogOptions,
  PullResult,
} from '../engine.ts';
import { SimulatedExecs } from './simulated-execs.ts';
import {
  assignPorts,
  behaviourOf,
  builtInNetworks,
  commandOf,
  hasHealthCheck,
  healthCheckIn,
  namedVolumesOf,
  networksOf,
} from './simulated-requests.ts';
import { type SimulatedVolume, SimulatedVolumes } from './simulated-volumes.ts';

const firstEphemeralPort = 32768;

export interface SimulatedEngineOptions extends Omit<Runtime, 'log'> {
  readonly engineId?: string;
  readonly hostname?: string;
  readonly nanoCpus?: number;
  readonly memoryBytes?: number;
  readonly labels?: Readonly<Record<string, string>>;
  readonly genericResources?: EngineDescription['genericResources'];
  /** Whether the engine supports `start_interval` in health checks, as Docker Engine does since 25.0. */
  readonly knowsStartInterval?: boolean;
  /** How long pulls, starts and stops take, as a range [min, max) in milliseconds. */
  readonly pullMs?: readonly [number, number];
  readonly startMs?: readonly [number, number];
  readonly stopMs?: readonly [number, number];
  /** The saved state of a previous simulated engine. The containers in that state keep running in this engine. */
  readonly from?: string | undefined;
  /** Called with the state to save whenever it changes. */
  readonly remember?: (memory: string) => void;
}

export interface Running {
  state: ContainerState;
  readonly request: ContainerRequest;
  readonly lines: EngineLogLine[];
  readonly networks: readonly string[];
  /** Incremented at every start, so that events scheduled for an earlier run don't affect a later run. */
  run: number;
  isStartPrevented?: boolean | undefined;
  endedWithEngine?: boolean;
}

interface Memory {
  readonly networks: readonly (EngineNetworkRequest & { id: string })[];
  readonly containers: readonly Pick<Running, 'state' | 'request' | 'networks' | 'isStartPrevented'>[];
  readonly volumes?: readonly SimulatedVolume[];
}

export class SimulatedEngine implements Engine {
  readonly execs = new SimulatedExecs(async (id) => (await this.inspect(id)).phase === 'running');
  readonly meter = new SimulatedStats();
  readonly volumes: SimulatedVolumes;
  /** Request counts. Tests use them to check that the agent sends no unnecessary requests. */
  readonly calls = { pull: 0, create: 0, start: 0, stop: 0, remove: 0, inspect: 0, list: 0 };
  /** Signals sent to containers, oldest first. */
  readonly signals: { readonly containerId: string; readonly signal: string }[] = [];
  readonly #options: SimulatedEngineOptions;
  protected readonly clock: Clock;
  readonly #random: Random;
  protected readonly containers = new Map<string, Running>();
  readonly #networks = new Map<string, EngineNetworkRequest & { id: string }>();
  protected readonly watchers = new Set<(event: EngineEvent) => void>();
  protected readonly readers = new SimulatedLogs();
  /** The number of crashes that tests have caused (see test/agent/engine/controlled-engine.ts). */
  protected crashes = 0;
  protected crashReason: string | undefined;
  /** The pulled images that declare a volume. */
  readonly #stateful = new Set<string>();
  #nextPid = 1000;
  #nextPort = firstEphemeralPort;

  constructor(options: SimulatedEngineOptions) {
    this.#options = options;
    this.clock = options.clock;
    this.#random = options.random;
    this.volumes = new SimulatedVolumes({
      clock: options.clock,
      containers: this.containers,
      requireRunning: () => this.#requireRunning(),
      onChange: (event) => (event ? this.emit(event) : this.#saveState()),
    });
    if (options.from !== undefined) this.#restoreState(options.from);
  }

  #restoreState(text: string): void {
    const memory = JSON.parse(text) as Memory;
    for (const network of memory.networks) this.#networks.set(network.name, network);
    for (const volume of memory.volumes ?? []) this.volumes.stored.set(volume.name, volume);
    for (const saved of memory.containers) {
      const container: Running = { ...saved, lines: [], run: 0 };
      this.containers.set(saved.state.id, container);
      if (saved.state.phase === 'running') this.#plan(container);
    }
  }

  #saveState(): void {
    if (!this.#options.remember) return;
    const memory: Memory = {
      networks: [...this.#networks.values()],
      containers: [...this.containers.values()].map(({ state, request, networks, isStartPrevented }) => ({
        state,
        request,
        networks,
        isStartPrevented,
      })),
      volumes: [...this.volumes.stored.values()],
    };
    this.#options.remember(JSON.stringify(memory));
  }

  async describe(): Promise<EngineDescription> {
    this.#requireRunning();
    return {
      engineId: this.#options.engineId ?? 'simulated',
      hostname: this.#options.hostname ?? 'simulated',
      platform: { Architecture: 'x86_64', OS: 'linux' },
      nanoCpus: this.#options.nanoCpus ?? 8e9,
      memoryBytes: this.#options.memoryBytes ?? 16 * 2 ** 30,
      engineVersion: 'simulated',
      labels: this.#options.labels ?? {},
      plugins: ['json-file', 'bridge', 'overlay', 'local'].map((name, index) => ({
        type: ['Log', 'Network', 'Network', 'Volume'][index]!,
        name,
      })),
      genericResources: this.#options.genericResources ?? [],
    };
  }

  async pull(image: string, _registryAuth: string | undefined, signal: AbortSignal): Promise<PullResult> {
    this.#requireRunning();
    this.calls.pull += 1;
    await this.take(this.#options.pullMs);
    signal.throwIfAborted();
    this.#requireRunning();
    if (image.startsWith('missing:')) throw new ShoalError('not-found', `No such image: ${image}`);
    if (image.startsWith('stateful:')) this.#stateful.add(image);
    return {};
  }

  async imageVolumes(image: string): Promise<readonly string[] | undefined> {
    this.#requireRunning();
    if (this.#stateful.has(image)) return ['/data'];
    return /^(missing|stateful):/.test(image) ? undefined : [];
  }

  async create(request: ContainerRequest): Promise<{ readonly id: string }> {
    this.#requireRunning();
    this.calls.create += 1;
    await delay(this.clock, 0);
    this.#requireRunning();
    if (request.image.startsWith('missing:')) {
      throw new ShoalError('not-found', `No such image: ${request.image}`);
    }
    if (request.image.startsWith('refused:')) {
      throw new ShoalError('invalid-argument', `the simulated engine refuses ${request.image}`);
    }
    for (const other of this.containers.values()) {
      if (other.state.name === request.name) {
        throw new ShoalError(
          'already-exists',
          `Conflict. The container name "/${request.name}" is already in use by container "${other.state.id}".`,
        );
      }
    }
    const networks = networksOf(request);
    for (const name of networks) {
      if (!this.#networks.has(name) && !builtInNetworks.has(name)) {
        throw new ShoalError('not-found', `network ${name} not found`);
      }
    }
    this.volumes.createMissing(request);
    const id = hexadecimal(this.#random.bytes(32));
    const state = createdContainer(id, request);
    this.containers.set(id, { state, request, lines: [], networks, run: 0 });
    this.#saveState();
    return { id };
  }

  async reconnect(containerId: string, request: ContainerRequest): Promise<boolean> {
    this.#requireRunning();
    Object.assign(this.container(containerId), { networks: networksOf(request), isStartPrevented: false });
    this.#saveState();
    return true;
  }

  async start(containerId: string): Promise<void> {
    this.#requireRunning();
    this.calls.start += 1;
    const container = this.container(containerId);
    if (container.state.phase === 'running') return;
    await this.take(this.#options.startMs);
    this.#requireRunning();
    this.container(containerId);
    if (container.isStartPrevented) throw new ShoalError('not-found', 'the task of the container has ended');
    if (container.request.image.startsWith('broken:')) {
      // Docker's error quotes the program too.
      const what = [container.request.image, ...commandOf(container.request).slice(0, 1)].join(': ');
      const error = `the simulated engine cannot start ${what}`;
      container.state = { ...container.state, error, exitCode: 127 };
      throw new ShoalError('invalid-argument', error);
    }
    this.#nextPid += 1;
    container.run += 1;
    container.endedWithEngine = false;
    const { memoryKillAtMs: _ofLastRun, ...lasting } = container.state;
    container.state = {
      ...lasting,
      phase: 'running',
      pid: this.#nextPid,
      exitCode: 0,
      error: '',
      oomKilled: false,
      health: hasHealthCheck(container.request) ? 'starting' : 'none',
      ...healthCheckIn(container.request, this.#options.knowsStartInterval !== false),
      ports: assignPorts(container.request, () => this.#nextPort++),
    };
    for (const { name } of namedVolumesOf(container.request)) {
      this.emit({ kind: 'volume', name, action: 'mount', containerId: container.state.id });
    }
    this.emit({ kind: 'container', containerId: container.state.id, action: 'start' });
    this.#plan(container);
  }

  async stop(containerId: string, graceMs: number): Promise<void> {
    this.#requireRunning();
    this.calls.stop += 1;
    const container = this.container(containerId);
    if (container.state.phase !== 'running') return;
    const { run } = container;
    const wantedMs = behaviourOf(container.request).stopMs ?? this.#draw(this.#options.stopMs);
    await delay(this.clock, Math.min(wantedMs, graceMs));
    this.#requireRunning();
    if (container.run === run) this.end(container, wantedMs > graceMs ? 137 : 0);
  }

  async signal(containerId: string, signal: string): Promise<void> {
    this.#requireRunning();
    const { state } = this.container(containerId);
    if (state.phase !== 'running') {
      throw new ShoalError('already-exists', `Container ${containerId} is not running`);
    }
    this.signals.push({ containerId: state.id, signal });
  }

  async remove(containerId: string): Promise<void> {
    this.#requireRunning();
    this.calls.remove += 1;
    const container = this.containers.get(containerId);
    if (!container) return;
    if (container.state.phase === 'running') this.end(container, 137);
    this.vanish(container.state.id);
  }

  async inspect(containerId: string): Promise<ContainerState> {
    this.#requireRunning();
    this.calls.inspect += 1;
    return this.container(containerId).state;
  }

  async endedWithEngine(containerId: string): Promise<boolean> {
    this.#requireRunning();
    return this.container(containerId).endedWithEngine === true;
  }

  async list(labels: Readonly<Record<string, string>>): Promise<readonly ContainerState[]> {
    this.#requireRunning();
    this.calls.list += 1;
    return [...this.containers.values()]
      .map((container) => container.state)
      .filter((state) => carries(state.labels, labels));
  }

  async *logs(containerId: string, options: LogOptions, signal: AbortSignal): AsyncIterable<EngineLogLine> {
    this.#requireRunning();
    const container = this.container(containerId);
    const isRunning = () => container.state.phase === 'running' && this.containers.has(container.state.id);
    yield* this.readers.read(container.lines, options, signal, isRunning);
  }

  async ensureNetwork(request: EngineNetworkRequest): Promise<string> {
    this.#requireRunning();
    const existing = this.#networks.get(request.name);
    if (existing !== undefined) {
      if (carries(existing.labels, request.labels)) return existing.id;
      throw new ShoalError('already-exists', `network with name ${request.name} already exists`);
    }
    const id = hexadecimal(this.#random.bytes(32));
    this.#networks.set(request.name, { ...request, id });
    this.#saveState();
    return id;
  }

  async removeNetwork(name: string, endedLabel = ''): Promise<boolean> {
    this.#requireRunning();
    const isUsed = ({ networks, state: { phase, labels } }: Running) =>
      networks.includes(name) && !(phase === 'exited' && endedLabel in labels);
    if ([...this.containers.values()].some(isUsed)) return false;
    this.#networks.delete(name);
    this.#saveState();
    return true;
  }

  async listNetworks(labels: Readonly<Record<string, string>>) {
    this.#requireRunning();
    return [...this.#networks.values()]
      .filter((network) => carries(network.labels, labels))
      .map((network) => ({ name: network.name, labels: network.labels }));
  }

  watch(listener: (event: EngineEvent) => void, signal: AbortSignal): void {
    if (signal.aborted) return;
    this.watchers.add(listener);
    signal.addEventListener('abort', () => this.watchers.delete(listener), { once: true });
    this.clock.after(0, () => {
      if (this.crashReason === undefined && this.watchers.has(listener)) listener({ kind: 'engine-back' });
    });
  }

  connect(): Promise<never> {
    const reason = 'the containers of this node are simulated: there is no container engine to ask';
    return Promise.reject(new ShoalError('not-supported', reason));
  }

  async facts() {
    this.#requireRunning();
    const { engineId: ID, hostname: Name, nanoCpus, memoryBytes: MemTotal } = await this.describe();
    return {
      info: { ID, Name, NCPU: nanoCpus / 1e9, MemTotal, Driver: 'simulated' },
      version: { Version: 'simulated', ApiVersion: '1.41', Os: 'linux', Arch: 'amd64' },
    };
  }

  /** Sets the result of the container's health check. */
  setHealth(
    containerId: string,
    health: Health,
    output = '',
    failedChecks?: ContainerState['failedChecks'],
  ): void {
    const container = this.container(containerId);
    container.state = {
      ...container.state,
      health,
      healthOutput: output,
      ...(failedChecks && { failedChecks }),
    };
    this.emit({ kind: 'container', containerId: container.state.id, action: 'health_status' });
  }

  /** Removes the container, as `docker rm -f` would. */
  vanish(containerId: string): void {
    const container = this.container(containerId);
    // This cancels the events that were scheduled for the container.
    container.run += 1;
    this.containers.delete(container.state.id);
    this.execs.forget(container.state.id);
    this.emit({ kind: 'container', containerId: container.state.id, action: 'destroy' });
    this.readers.notify();
  }

  /** Schedules the events that a container's image and labels define. Called right after the container starts. */
  #plan(container: Running): void {
    const { run } = container;
    const later = (delayMs: number, action: () => void): void => {
      this.clock.after(delayMs, () => {
        if (container.run === run && container.state.phase === 'running') action();
      });
    };
    const { exitAfterMs, exitCode, health, healthAfterMs, logLine, checkOutput } = behaviourOf(
      container.request,
    );
    if (logLine !== undefined) {
      const timestamp = new Date(this.clock.now()).toISOString();
      container.lines.push({ stream: 'stdout', timestamp, data: Buffer.from(`${logLine}\n`) });
      this.readers.notify();
    }
    if (exitAfterMs !== undefined) later(exitAfterMs, () => this.end(container, exitCode));
    if (health === 'healthy' || health === 'unhealthy') {
      const output = health === 'unhealthy' ? checkOutput : '';
      later(healthAfterMs, () => this.setHealth(container.state.id, health, output));
    }
  }

  protected end(container: Running, exitCode: number): void {
    if (container.state.phase !== 'running') return;
    container.run += 1;
    container.state = { ...container.state, phase: 'exited', pid: 0, exitCode, ports: [] };
    this.emit({ kind: 'container', containerId: container.state.id, action: 'die' });
    this.readers.notify();
  }

  protected container(containerId: string): Running {
    const byId = this.containers.get(containerId);
    if (byId !== undefined) return byId;
    for (const container of this.containers.values()) {
      if (container.state.name === containerId) return container;
    }
    throw new ShoalError('not-found', `No such container: ${containerId}`);
  }

  #requireRunning(): void {
    if (this.crashReason !== undefined) {
      throw new ShoalError('unavailable', `Cannot connect to the engine: ${this.crashReason}`);
    }
  }

  protected emit(event: EngineEvent): void {
    this.#saveState();
    if (this.crashReason !== undefined) return;
    for (const watcher of [...this.watchers]) watcher(event);
  }

  #draw(range: readonly [number, number] | undefined): number {
    return range === undefined ? 0 : range[0] + this.#random.float() * (range[1] - range[0]);
  }

  /** Waits for a time within `range`. Throws if the engine crashed meanwhile, because a restarted engine does not continue earlier requests. */
  protected async take(range: readonly [number, number] | undefined): Promise<void> {
    const crashes = this.crashes;
    await delay(this.clock, this.#draw(range));
    if (this.crashes !== crashes)
      throw new ShoalError('unavailable', 'the engine crashed during the request');
  }
}

function carries(all: Readonly<Record<string, string>>, some: Readonly<Record<string, string>>): boolean {
  return Object.entries(some).every(([key, value]) => all[key] === value);
}

function hexadecimal(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('hex');
}

/** Reads and follows the logs of simulated containers. */
class SimulatedLogs {
  readonly #listeners = new Set<() => void>();

  async *read(
    lines: readonly EngineLogLine[],
    options: LogOptions,
    signal: AbortSignal,
    isRunning: () => boolean,
  ): AsyncIterable<EngineLogLine> {
    const [seconds = 0, nanos = 0] = (options.since?.split('.') ?? []).map(Number);
    const sinceMs = seconds * 1000 + Math.ceil(nanos / 1e6);
    const wanted = (line: EngineLogLine) => options[line.stream] && Date.parse(line.timestamp) >= sinceMs;
    const past = lines.filter(wanted);
    let next = lines.length;
    yield* options.tail === undefined ? past : past.slice(Math.max(0, past.length - options.tail));
    while (options.follow && !signal.aborted) {
      for (; next < lines.length; next += 1) if (wanted(lines[next]!)) yield lines[next]!;
      if (!isRunning()) return;
      await this.#nextLine(signal);
    }
  }

  /** To be called when a container has written a line or has ended. */
  notify(): void {
    for (const listener of [...this.#listeners]) listener();
  }

  #nextLine(signal: AbortSignal): Promise<void> {
    return new Promise((resolve) => {
      const done = (): void => {
        this.#listeners.delete(done);
        signal.removeEventListener('abort', done);
        resolve();
      };
      this.#listeners.add(done);
      signal.addEventListener('abort', done, { once: true });
    });
  }
}

/** Resource usage of simulated containers, which tests set. */
export class SimulatedStats implements EngineStats {
  /** Usage by container id. A container without an entry uses nothing. */
  readonly used = new Map<string, { cpuNanos: number; memoryBytes: number }>();

  async measure(containerId: string): Promise<{ cpuNanos: number; memoryBytes: number }> {
    return this.used.get(containerId) ?? { cpuNanos: 0, memoryBytes: 0 };
  }

  async address(): Promise<string> {
    return '127.0.0.1';
  }
}
