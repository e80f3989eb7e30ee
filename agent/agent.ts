/**
 * The agent: runs the tasks that the managers assign to this node. In: the node's identity, its engine, the
 * managers' addresses. Out: containers, networks and files for the tasks, and status reports. Stopping the
 * agent leaves all containers running; only leaving the cluster removes them. It imports no manager code: a
 * manager in the same process is one more address.
 */
import { join } from 'node:path';
import type { GenericResource, TLSInfo } from '../proto/objects/objects.ts';
import type { NodeIdentity } from '../proto/rpc/grpc.ts';
import { messageOf, ShoalError } from '../proto/runtime/errors.ts';
import { type Clock, type Log, type Random, type Timer, within } from '../proto/runtime/runtime.ts';
import { packageVersion } from '../proto/runtime/version.ts';
import { type ConnectDispatcher, grpcDispatcher } from './dispatcher-client.ts';
import { DockerSocket, type DockerSocketOptions } from './docker-socket/docker-socket.ts';
import type { NodeForTasks } from './engine/container-spec.ts';
import { fullnessOf } from './engine/disk-fullness.ts';
import type { Engine, EngineDescription, EngineEvent } from './engine/engine.ts';
import { HostMaintenance } from './maintenance/maintenance.ts';
import {
  describeNode,
  type WireDescription,
  type WireSessionMessage,
  wireTlsInfo,
} from './message-conversion.ts';
import {
  AttachmentRequests,
  type ContainerNetwork,
  holdsContainers,
} from './network/bridge/container-attachments.ts';
import type { KernelRules } from './network/capability-probe.ts';
import { DataPlane, type DataPlaneOptions } from './network/data-plane.ts';
import { DnsServer } from './network/dns/dns-server.ts';
import { DnsSupervisor } from './network/dns/dns-supervisor.ts';
import { HostResolver } from './network/dns/host-resolver.ts';
import { TaskResolvers } from './network/dns/task-resolvers.ts';
import { EndpointsWatch } from './network/endpoints-watch.ts';
import { ContainerNamespaces } from './network/kernel/container-namespaces.ts';
import type { Kernel } from './network/kernel/kernel.ts';
import { ProxyDataPlane } from './network/proxy-data-plane.ts';
import { Remotes } from './remotes.ts';
import { Session, type SessionState } from './session.ts';
import { announceEnd, announceLeave, type OrderlyEnd } from './shutdown-announcement.ts';
import { StatusReporter } from './status-reporter.ts';
import { openGrpcExecStream } from './streams/exec-client.ts';
import { ExecRunner } from './streams/exec-runner.ts';
import { LogForwarder } from './streams/log-forwarder.ts';
import { httpScrape } from './streams/metrics-scraper.ts';
import { UsageMeter } from './streams/usage-meter.ts';
import { Worker } from './tasks/assigned-tasks.ts';
import { type TaskFiles, TmpfsTaskFiles } from './tasks/secret-files.ts';
import { FileTaskStore, type TaskStore } from './tasks/task-store.ts';

const describeEveryMs = 30_000;
const describeTimeoutMs = 3_000;
/** An engine that restarts is unavailable for about a second, which is not reported to the managers. */
const reportUnavailableMs = 3_000;
const leaveTimeoutMs = 60_000;
/** How long stopping waits for an engine that does not answer. */
const stopTimeoutMs = 2_000;

/** The node's identity by its certificate; node-identity.ts implements it. */
export interface IdentityProvider {
  /** Undefined while the node has no certificate; the agent must not be started then. */
  current():
    | { readonly identity: NodeIdentity; readonly certificate: { readonly nodeId: string } }
    | undefined;
  /** What `docker node inspect` shows of the certificate's issuer. */
  tlsInfo(): TLSInfo | undefined;
  /** Calls `listener` when the certificate or the roots have changed; the function returned removes it. */
  onChange(listener: () => void): () => void;
  /** To be called when a manager rejected the certificate. */
  onCertificateRejected?(): void;
}

export interface AgentOptions {
  readonly identity: IdentityProvider;
  readonly engine: Engine;
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  /** A function is asked again every 30 s, because the host may be renamed. */
  readonly hostname: string | (() => string);
  /** Called when the managers refuse this host because another one runs as its node. */
  readonly onDuplicate?: (error: ShoalError) => void;
  /** The address for the traffic of networks; absent: the node's own. */
  readonly dataPathAddress?: string | undefined;
  /** Addresses (host:port) of managers to start with, besides those in the task store. */
  readonly managers: readonly string[];
  /**
   * Directories of the daemon: the task store is in <dataDir>/agent, files of tasks are in <runDir>/files (in
   * memory).
   */
  readonly dataDir: string;
  readonly runDir: string;
  /** Generic resources of the node; they override the engine's own of the same kind. */
  readonly genericResources?: readonly GenericResource[];
  /** Networks between hosts; absent: none. */
  readonly dataPlane?: {
    readonly kernel: Kernel;
    /** The source address of this node's vxlan packets; empty: the host chooses one for each peer. */
    readonly local: string;
    readonly encryption?: DataPlaneOptions['encryption'];
    /** Why it can't encrypt; absent where it can. */
    readonly encryptionMissing?: string | undefined;
    /**
     * The program of the DNS process, which answers queries while this process is not running; absent: this
     * process answers them.
     */
    readonly namesProgram?: readonly string[];
    /** Features that are missing or work differently on this host, in words; absent: none. */
    readonly limits?: string | undefined;
    /** Which optional kernel features rules may use. */
    readonly rules?: KernelRules;
  };
  /** For tasks that mount the engine's socket; absent: they get that one. */
  readonly dockerSocket?: Pick<DockerSocketOptions, 'program' | 'enginePath'> | undefined;
  /** Called with the time from the arrival of each update of networks until its rules were programmed. */
  readonly onProgrammed?: (tookMs: number) => void;
  /** Why this node has no networks between hosts; absent where it has them, or they are not wanted. */
  readonly dataPlaneMissing?: string | undefined;
  /** Set where a proxy answers published ports instead; `limits`: what that can't do, in words. */
  readonly proxy?: { readonly limits: string };
  /** Replacements for gRPC, the task store on disk and the files in memory. */
  readonly connect?: ConnectDispatcher;
  readonly taskStore?: TaskStore;
  readonly files?: TaskFiles;
}

export class Agent {
  readonly #options: AgentOptions;
  readonly #log: Log;
  readonly #taskStore: TaskStore;
  readonly #files: TaskFiles;
  readonly #remotes: Remotes;
  readonly #reporter: StatusReporter;
  readonly #worker: Worker;
  readonly #session: Session;
  readonly #execs: ExecRunner;
  readonly #dockerSocket: DockerSocket | undefined;
  readonly #dataPlane: DataPlane | ProxyDataPlane | undefined;
  #attachments: AttachmentRequests | undefined;
  readonly #listeners = new Set<(message: WireSessionMessage) => void>();
  #engine: EngineDescription | undefined;
  #fullDisk: string | undefined;
  #unavailableBecause: string | undefined;
  #sentDescription = '';
  #timers = new Set<Timer>();
  #unavailableTimer: Timer | undefined;
  #removeIdentityListener: () => void = () => {};
  #isRunning = false;
  #nodeId = '';
  #lastMessage: WireSessionMessage | undefined;

  constructor(options: AgentOptions) {
    const { clock, random, log, engine } = options;
    this.#options = options;
    this.#log = log;
    this.#taskStore = options.taskStore ?? new FileTaskStore(join(options.dataDir, 'agent'), log);
    this.#files = options.files ?? new TmpfsTaskFiles(join(options.runDir, 'files'), engine);
    this.#remotes = new Remotes(random, options.managers);
    const nodeId = (): string => this.#nodeId;
    const reporter = new StatusReporter(clock, log, nodeId);
    this.#reporter = reporter;
    const { dockerSocket, runDir: directory } = options;
    this.#dockerSocket = dockerSocket && new DockerSocket({ ...dockerSocket, directory, clock, log });
    const worker = new Worker({
      engine,
      clock,
      log,
      taskStore: this.#taskStore,
      files: this.#files,
      reporter,
      node: () => this.#node(),
      dockerSocket: this.#dockerSocket,
      onEngineEvent: (event) => this.#onEngineEvent(event),
    });
    this.#worker = worker;
    const dataPlane = this.#makeDataPlane() ?? this.#makeProxy();
    this.#dataPlane = dataPlane;
    const logs = new LogForwarder({
      engine,
      clock,
      log,
      nodeId,
      tasks: () => worker.tasks(),
      onTasks: (listener) => worker.onTasks(listener),
    });
    const tasks = () => worker.tasks();
    this.#execs = new ExecRunner({
      execs: engine.execs,
      dial: openGrpcExecStream(() => this.#currentIdentity().identity),
      clock,
      log,
      tasks,
    });
    this.#session = new Session({
      connect: options.connect ?? grpcDispatcher(clock),
      identity: () => this.#currentIdentity().identity,
      description: () => this.#describe(),
      clock,
      random,
      log,
      remotes: this.#remotes,
      worker,
      reporter,
      logs,
      listeners: [
        this.#execs,
        new HostMaintenance({
          ...options,
          nodeId,
          engineDir: () => this.#engine?.disk?.path,
          certificatePem: () => this.#currentIdentity().identity.certificatePem,
        }),
        new UsageMeter({ meter: engine.meter, scrape: httpScrape(clock), clock, log, tasks }),
        ...(dataPlane === undefined ? [] : [new EndpointsWatch(dataPlane, clock, log)]),
      ],
      onMessage: (message) => this.#onMessage(message),
      onManagers: (managers) => this.#taskStore.putManagers(managers),
      onDuplicate: options.onDuplicate,
      onCertificateRejected: () => options.identity.onCertificateRejected?.(),
    });
  }

  /**
   * Resumes the tasks that were running and opens a session; resolves when both are under way. Throws
   * `failed-precondition` when the node has no certificate.
   */
  async start(): Promise<void> {
    this.#nodeId = this.#currentIdentity().certificate.nodeId;
    this.#isRunning = true;
    const { tasks, managers, lastContact } = await this.#taskStore.load();
    this.#remotes.replace([
      ...managers,
      ...this.#remotes.list().filter(({ address }) => !managers.some((known) => known.address === address)),
    ]);
    // First, so that DNS and rules work even when the engine is busy.
    await this.#dataPlane?.start();
    this.#attachments?.start();
    await this.#describeEngine();
    if (!this.#isRunning) return;
    const hasListedTasks = this.#worker.start(tasks, lastContact).then(() => true);
    // The managers must not assume that the tasks are still running, because others may depend on them.
    if (
      this.#unavailableBecause === undefined &&
      !(await within(this.#options.clock, describeTimeoutMs, hasListedTasks))
    ) {
      this.#unavailableBecause = 'it has not reported the state of its containers yet';
    }
    if (!this.#isRunning) return;
    this.#removeIdentityListener = this.#options.identity.onChange(() => this.#session.reopen());
    this.#session.start();
    this.#scheduleDescription();
  }

  /**
   * Ends the session; containers keep running. `end`: the daemon or its host ends in good order, which is
   * announced to the managers first. That takes seconds at most, during which a manager in this process must
   * keep running.
   */
  async stop(end?: OrderlyEnd): Promise<void> {
    // Without the engine it is not known whether the tasks run, so the managers must not wait for them.
    const hasEngine = this.#unavailableBecause === undefined && this.#unavailableTimer === undefined;
    if (end === 'host' || (end && hasEngine)) {
      await announceEnd(end, this.#session, this.#options.clock, this.#log);
    }
    this.#isRunning = false;
    this.#removeIdentityListener();
    for (const timer of this.#timers) timer.cancel();
    this.#timers.clear();
    this.#unavailableTimer?.cancel();
    this.#session.stop();
    this.#execs.stop();
    this.#worker.stop();
    this.#dockerSocket?.stop();
    this.#attachments?.stop();
    await this.#dataPlane?.stop();
    await this.#taskStore.flush();
  }

  /**
   * Leaves the cluster: ends the node's tasks and removes their containers, networks, files and stored state.
   * Resolves after a minute even when the engine does not answer, with what could not be removed from the
   * host, in words. `isAnnounced`: the managers are told first.
   */
  async leave(isAnnounced = false): Promise<string[]> {
    if (isAnnounced) await announceLeave(this.#session, this.#log);
    this.#session.stop();
    const left = await within(
      this.#options.clock,
      leaveTimeoutMs,
      this.#worker.leave().then(() => true),
    );
    const leftovers: string[] = [];
    if (left !== true)
      leftovers.push('containers of this node could not be removed: the engine does not answer');
    leftovers.push(...((await this.#dataPlane?.leave()) ?? []));
    await this.stop();
    await this.#taskStore.clear();
    await this.#files
      .clear()
      .catch((error: unknown) => leftovers.push(`files of tasks could not be removed: ${messageOf(error)}`));
    if (leftovers.length > 0)
      this.#log.error({ leftovers }, 'this node could not be removed completely from its host');
    return leftovers;
  }

  /** The state of the session with the managers. */
  get session(): SessionState {
    return this.#session.state;
  }

  /** What the data plane shows of itself; undefined where there is none. */
  get dataPlane(): Pick<DataPlane, 'figures' | 'kernelFigures' | 'ingressNetworkId'> | undefined {
    return this.#dataPlane;
  }

  /** The managers and their addresses, from their last list. */
  get managers(): readonly { readonly nodeId: string; readonly address: string }[] {
    return this.#remotes.list();
  }

  /**
   * Addresses of all possible managers, including former ones and the last reported leader: for when no other
   * address works.
   */
  get managerAddresses(): readonly string[] {
    return this.#remotes.addresses();
  }

  /** The engine's last description; undefined when it never answered. */
  get engineDescription(): EngineDescription | undefined {
    return this.#engine;
  }

  /**
   * Calls `listener` with every session message: the node as the managers see it (its wanted role, its
   * availability, whether its certificate must be renewed), the managers, the root certificate. It is called
   * at once with the last one, if there is one. The function returned removes the listener.
   */
  onSessionMessage(listener: (message: WireSessionMessage) => void): () => void {
    this.#listeners.add(listener);
    if (this.#lastMessage !== undefined) listener(this.#lastMessage);
    return () => this.#listeners.delete(listener);
  }

  /** Sets the leader's address (host:port), which the manager in this process reports. */
  leaderHint(address: string): void {
    this.#session.leaderHint(address);
  }

  /**
   * Attaches a container that is no task to a network of the cluster (id or name); others find it by the DNS
   * names `names`. Errors: see AttachmentRequests.attach; 'failed-precondition' where this node has no
   * networks between hosts.
   */
  attachContainer(network: string, names: readonly string[]): Promise<ContainerNetwork> {
    if (this.#attachments !== undefined) return this.#attachments.attach(network, names);
    const reason = this.#options.dataPlaneMissing ?? 'its engine is a simulated one';
    return Promise.reject(
      new ShoalError(
        'failed-precondition',
        `a container of this node can't join network ${network}: it has no networks between hosts (${reason})`,
      ),
    );
  }

  #makeDataPlane(): DataPlane | undefined {
    const { dataPlane, clock, random, log, dataDir, runDir, engine, onProgrammed } = this.#options;
    if (dataPlane === undefined) return undefined;
    const { networks } = this.#worker;
    const folder = join(dataDir, 'agent');
    const addressesInUse = async () => (await engine.addressesInUse?.()) ?? new Set<string>();
    const attachments = new AttachmentRequests({
      clock,
      random,
      log,
      ready: (id) => plane.network(id),
      onChange: () => plane.onAttachments(),
      addressesInUse,
      containersAt: async (addresses) => (await engine.containersAt?.(addresses)) ?? [],
      onContainers: (containers) => dns.setContainers('others', containers),
    });
    const nodeId = (): string => this.#nodeId;
    const { namesProgram: program } = dataPlane;
    const dns =
      program === undefined
        ? new DnsServer({ clock, log })
        : new DnsSupervisor({
            ...{ program, clock, log, folder: runDir, version: packageVersion() },
            onLost: () => plane.onNamesLost(),
          });
    const plane: DataPlane = new DataPlane({
      ...dataPlane,
      ...{ networks, clock, log, folder, nodeId, attachments, onProgrammed, dns },
      managers: () => this.#remotes.list().map(({ address }) => address),
      hasContainers: async (desired) =>
        (await within(this.#options.clock, stopTimeoutMs, holdsContainers(desired, addressesInUse))) ?? true,
    });
    const namespaces = new ContainerNamespaces(dataPlane.kernel, log);
    networks.useDataPlane(plane, new TaskResolvers(dns, new HostResolver(clock), namespaces), namespaces);
    this.#attachments = attachments;
    return plane;
  }

  #makeProxy(): ProxyDataPlane | undefined {
    const { proxy, clock, log, dataDir, onProgrammed } = this.#options;
    if (proxy === undefined) return undefined;
    const nodeId = (): string => this.#nodeId;
    return new ProxyDataPlane({ clock, log, folder: join(dataDir, 'agent'), nodeId, onProgrammed });
  }

  #currentIdentity() {
    const held = this.#options.identity.current();
    if (held !== undefined) return held;
    throw new ShoalError('failed-precondition', 'this node has no certificate: it is not part of a cluster');
  }

  #hostname(): string {
    const { hostname } = this.#options;
    return typeof hostname === 'string' ? hostname : hostname();
  }

  #node(): NodeForTasks {
    return {
      id: this.#nodeId,
      hostname: this.#hostname(),
      architecture: this.#engine?.platform.Architecture ?? '',
      os: this.#engine?.platform.OS ?? '',
      hasProxy: this.#options.proxy !== undefined,
    };
  }

  #describe(): WireDescription {
    const { identity, genericResources, dataPathAddress } = this.#options;
    const description = describeNode({
      hostname: this.#hostname(),
      version: packageVersion(),
      dataPathAddress,
      dataPlane: this.#options.proxy ? 'proxy' : this.#dataPlane && 'vxlan',
      dataPlaneMissing: this.#options.dataPlaneMissing,
      encryption: this.#options.dataPlane?.encryption?.kind,
      encryptionMissing: this.#options.dataPlane?.encryptionMissing,
      dataPlaneLimits: this.#options.dataPlane?.limits ?? this.#options.proxy?.limits,
      engine: this.#engine,
      unavailableBecause: this.#unavailableBecause,
      fullDisk: this.#fullDisk,
      genericResources: genericResources ?? [],
    });
    const tlsInfo = identity.tlsInfo();
    const whole: WireDescription = {
      ...description,
      ...(tlsInfo && { tls_info: wireTlsInfo(tlsInfo) }),
    };
    this.#sentDescription = JSON.stringify(whole);
    return whole;
  }

  #onMessage(message: WireSessionMessage): void {
    this.#lastMessage = message;
    for (const listener of [...this.#listeners]) listener(message);
  }

  #onEngineEvent(event: EngineEvent): void {
    if (event.kind === 'engine-back' || (event.kind === 'container' && event.action === 'start')) {
      this.#dataPlane?.onEngine();
    }
    if (event.kind === 'engine-back') {
      this.#unavailableTimer?.cancel();
      this.#unavailableTimer = undefined;
      // Once the engine is reported as available the managers trust the tasks' statuses, so these must be
      // acknowledged first.
      const acknowledged = within(this.#options.clock, describeTimeoutMs, this.#reporter.acknowledged());
      void Promise.all([this.#describeEngine(), acknowledged]).then(() => this.#sendChanges());
    } else if (event.kind === 'engine-lost') {
      this.#unavailableTimer ??= this.#options.clock.after(reportUnavailableMs, () => {
        this.#unavailableTimer = undefined;
        this.#unavailableBecause = event.reason;
        this.#sendChanges();
      });
    }
  }

  /** Opens a new session when the node's description has changed, because it is sent only then. */
  #sendChanges(): void {
    const before = this.#sentDescription;
    this.#describe();
    if (this.#isRunning && this.#sentDescription !== before) this.#session.reopen();
  }

  async #describeEngine(): Promise<void> {
    try {
      const description = await within(
        this.#options.clock,
        describeTimeoutMs,
        this.#options.engine.describe(),
      );
      if (description === undefined) throw new Error('the engine does not answer');
      this.#engine = description;
      this.#fullDisk = fullnessOf(description.disk, this.#fullDisk);
      this.#unavailableBecause = undefined;
    } catch (error) {
      this.#unavailableBecause ??= this.#engine === undefined ? messageOf(error) : undefined;
      this.#log.warn({ reason: messageOf(error) }, 'the container engine did not describe itself');
    }
  }

  #scheduleDescription(): void {
    const timer = this.#options.clock.after(describeEveryMs, () => {
      this.#timers.delete(timer);
      void this.#describeEngine().then(() => {
        if (!this.#isRunning) return;
        this.#sendChanges();
        this.#scheduleDescription();
      });
    });
    this.#timers.add(timer);
  }
}
