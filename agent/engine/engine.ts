/**
 * The engine that runs containers. There are two implementations, Docker Engine (docker-engine.ts, the only
 * user of the engine's socket) and a simulated one (simulated-engine.ts); both pass
 * test/agent/engine/compliance.ts.
 *
 * It executes requests and reports state; it decides nothing and has no notion of a cluster. Errors:
 * ShoalError 'unavailable' while the engine does not answer, 'not-found' for a container or image that does
 * not exist, 'invalid-argument' or 'permission-denied' for what the engine rejects, with its own message.
 */
import type { Duplex } from 'node:stream';
import type { ExecCommand } from '../../proto/engine/exec-command.ts';
import type { GenericResource, Platform } from '../../proto/objects/objects.ts';
import type { EngineHost, EngineVolumes } from './engine-volumes.ts';

/** The request for a container in the engine's format; made by container-spec.ts. */
export interface ContainerRequest {
  /** Unique on the engine, e.g. web.1.<task id>. */
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly image: string;
  /** The body of Docker's POST /containers/create without name: Config, HostConfig, NetworkingConfig. */
  readonly config: Readonly<Record<string, unknown>>;
}

export type ContainerPhase = 'created' | 'running' | 'exited' | 'dead';
/**
 * `ended`: the container has ended, and its health check had not failed before. `paused`: it is paused, or its check has
 * neither passed nor failed often enough since a pause.
 */
export type Health = 'none' | 'starting' | 'healthy' | 'unhealthy' | 'ended' | 'paused';

export interface ContainerHealthCheck {
  readonly command: readonly string[];
  readonly timeoutMs: number;
  /** Whether the engine uses a separate interval while the container starts. */
  readonly hasStartInterval: boolean;
}

export interface ContainerState {
  readonly id: string;
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  /** Absent until it has been inspected, and where the engine has no images. */
  readonly imageId?: string | undefined;
  readonly phase: ContainerPhase;
  readonly pid: number;
  readonly exitCode: number;
  readonly oomKilled: boolean;
  /** The result of Engine.endedWithEngine; absent until the engine was asked. */
  readonly endedWithEngine?: boolean;
  /** The engine's error, e.g. why it could not start. Empty when there is none. */
  readonly error: string;
  readonly health: Health;
  /** Output of the last failed health check, shortened; empty when none. */
  readonly healthOutput: string;
  /** Its health check; absent before it was started, and without one. */
  readonly healthCheck?: ContainerHealthCheck;
  /** Its image or its request declares a TCP port. */
  readonly exposesPorts?: true;
  /** Absent until it has been inspected, and where the engine has no networks. */
  readonly network?: {
    readonly hostname: string;
    /** How many networks it is connected to. */
    readonly count: number;
    /** Whether it may change its own routes and firewall. */
    readonly isAdmin: boolean;
  };
  /** The published ports with their actual host ports. */
  readonly ports: readonly {
    readonly protocol: string;
    readonly targetPort: number;
    readonly publishedPort: number;
  }[];
}

/** `connect`: to a network. */
export type ContainerAction = 'start' | 'die' | 'oom' | 'destroy' | 'health_status' | 'unpause' | 'connect';

/**
 * An event after which a container or volume is inspected again. `engine-lost`: the event stream broke. `engine-back`:
 * it is open (sent the first time too), and events before it may have been missed.
 */
export type EngineEvent =
  | {
      readonly kind: 'container';
      readonly containerId: string;
      readonly action: ContainerAction;
    }
  /** Of a named volume. */
  | { readonly kind: 'volume'; readonly name: string; readonly action: 'create' | 'destroy' }
  | { readonly kind: 'volume'; readonly name: string; readonly action: 'mount'; readonly containerId: string }
  | { readonly kind: 'engine-lost'; readonly reason: string }
  | { readonly kind: 'engine-back' };

/** Paths on the engine's host, which this process may not see. They may be the same. */
export interface EngineDirectories {
  /** Has volumes and logs. */
  readonly root: string;
  /** Has images, and the files of containers. */
  readonly images: string;
}

export interface EngineDescription {
  /** The engine's id; nodes that share an engine have the same. */
  readonly engineId: string;
  readonly hostname: string;
  readonly platform: Platform;
  readonly nanoCpus: number;
  readonly memoryBytes: number;
  readonly engineVersion: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly plugins: readonly { readonly type: string; readonly name: string }[];
  /** The generic resources in the engine's configuration (node-generic-resources). */
  readonly genericResources: readonly GenericResource[];
  /** Absent where the engine has no disk. */
  readonly directories?: EngineDirectories | undefined;
  /** Whether it writes its own rules with nftables (`--firewall-backend=nftables`) instead of iptables. */
  readonly usesNftables?: boolean;
  /** Whether it confines containers with SELinux. */
  readonly usesSelinux?: boolean;
  /** With `userns-remap`: the ids that root of a container has on the host. */
  readonly remappedRoot?: FileOwner | undefined;
}

export interface FileOwner {
  readonly uid: number;
  readonly gid: number;
}

export interface EngineLogLine {
  readonly stream: 'stdout' | 'stderr';
  /** RFC 3339 with nanoseconds. */
  readonly timestamp: string;
  /** Attributes that the log driver adds to the line, such as labels that its options name. */
  readonly attributes?: Readonly<Record<string, string>>;
  readonly data: Uint8Array;
}

export interface LogOptions {
  readonly stdout: boolean;
  readonly stderr: boolean;
  readonly follow: boolean;
  /** Seconds since the epoch with nine decimal places. */
  readonly since?: string;
  readonly tail?: number;
}

/** A bridge network of the engine, one for each cluster network. */
export interface EngineNetworkRequest {
  readonly name: string;
  readonly labels: Readonly<Record<string, string>>;
  readonly subnets: readonly {
    readonly subnet: string;
    readonly gateway?: string;
    readonly ipRange?: string;
  }[];
  readonly internal: boolean;
  readonly options: Readonly<Record<string, string>>;
}

/** Commands in running containers. */
export interface EngineExecs {
  /**
   * Creates a command without starting it; resolves with its id. 'already-exists' when the container does not
   * run.
   */
  create(containerId: string, request: ExecCommand): Promise<string>;
  /**
   * Starts it. The stream carries its input, and its output in Docker's frames unless it has a terminal;
   * ending our side ends its input. It ends with the command, or when the user types the detach keys.
   */
  start(execId: string, tty: boolean): Promise<Duplex>;
  /** Starts it without a connection to its input and output. */
  startDetached(execId: string): Promise<void>;
  resize(execId: string, height: number, width: number): Promise<void>;
  inspect(execId: string): Promise<{ readonly isRunning: boolean; readonly exitCode: number }>;
}

/** Resource usage of containers. 'not-found' for one that does not exist. */
export interface EngineStats {
  /** cpuNanos: CPU time since the container was started; memoryBytes: without cached files. */
  measure(containerId: string): Promise<{ readonly cpuNanos: number; readonly memoryBytes: number }>;
  /** The container's address as this host reaches it; undefined without one. */
  address(containerId: string): Promise<string | undefined>;
}

export interface StoredImage {
  readonly id: string;
  /** The image that it was built from on this engine; else empty. */
  readonly parentId: string;
  /** NAME:TAG and NAME@DIGEST. */
  readonly tags: readonly string[];
  readonly digests: readonly string[];
  readonly labels: Readonly<Record<string, string>>;
}

export interface StoredContainer extends Pick<ContainerState, 'id' | 'name' | 'labels'> {
  readonly imageId: string;
  readonly isStopped: boolean;
}

export interface StoredContainerDetails {
  /** When it ended last, or was created if it never ran; ms since the epoch. */
  readonly stoppedAtMs: number;
  readonly hasRestartPolicy: boolean;
  /** Named or anonymous volumes, or paths of the host. */
  readonly hasVolumes: boolean;
}

/** All images and containers on the engine's disk. Removing one that is in use fails. */
export interface EngineStorage {
  images(): Promise<StoredImage[]>;
  containers(): Promise<StoredContainer[]>;
  detailsOf(containerId: string): Promise<StoredContainerDetails>;
  /** `withVolumes`: its anonymous volumes too. */
  removeContainer(containerId: string, withVolumes: boolean): Promise<void>;
  removeImage(image: StoredImage): Promise<void>;
}

/** A container as the DNS server has to know it. */
export interface AddressedContainer {
  readonly id: string;
  readonly name: string;
  readonly hostname: string;
  readonly nameservers: readonly string[];
  /** One for each of its networks. Addresses are without prefix. */
  readonly endpoints: readonly {
    readonly addresses: readonly string[];
    readonly aliases: readonly string[];
  }[];
}

export interface Pause {
  /** Resumes the containers. */
  end(): void;
  /** Resolves when they run again. `isInTime`: they were paused until `end` was called. */
  readonly ended: Promise<{ readonly isInTime: boolean; readonly pausedMs: number }>;
}

/** Stops all processes of running containers for a limited time. */
export interface EnginePauses {
  /** Resolves when all are paused. They are resumed after `limitMs` at the latest, and when this process ends. */
  pause(containerIds: readonly string[], limitMs: number): Promise<Pause>;
  /** Ignores containers that are not paused. */
  resume(containerIds: readonly string[]): Promise<void>;
  isPaused(containerId: string): Promise<boolean>;
}

/** What an image is pulled for. */
export interface PullOccasion {
  /** The version of the task's spec. A tag is pulled again for each version. */
  readonly revision?: string | undefined;
  /** Whether the task replaces another task in a rolling update. */
  readonly isUpdate?: boolean | undefined;
}

export interface PullResult {
  /** For users, when the pull failed and the image that is present may be outdated. */
  readonly warning?: string;
}

/** Images that the engine gets from this node under one name, and keeps under another. */
export interface EngineCopies {
  has(name: string): Promise<boolean>;
  /** `source` has a digest, and `name` a tag. */
  pullAs(
    name: string,
    from: { readonly source: string; readonly registryAuth: string },
    signal: AbortSignal,
  ): Promise<void>;
}

export interface Engine {
  /** Absent where the engine has no images. */
  readonly copies?: EngineCopies;
  /** Absent where containers can't be paused. */
  readonly pauses?: EnginePauses | undefined;
  readonly execs: EngineExecs;
  readonly meter: EngineStats;
  readonly volumes: EngineVolumes;
  /** Absent where the engine has no disk. */
  readonly storage?: EngineStorage;
  /** Absent where the engine is part of this process. */
  readonly host?: EngineHost;
  describe(): Promise<EngineDescription>;
  /**
   * Pulls the image with `registryAuth` (Docker's X-Registry-Auth value, base64url) when necessary; when that
   * fails, an image that is present is used.
   */
  pull(
    image: string,
    registryAuth: string | undefined,
    signal: AbortSignal,
    occasion?: PullOccasion,
  ): Promise<PullResult>;
  /**
   * The digests (`sha256:…`) by which registries know a container's image; for a multi-platform image, that of its
   * index. Absent where the engine has no images.
   */
  imageDigests?(imageId: string): Promise<readonly string[]>;
  /**
   * Whether a container that exited while nobody could watch it ended because the engine stopped; undefined when the
   * engine can't tell.
   */
  endedWithEngine(containerId: string): Promise<boolean | undefined>;
  /** The paths that an image declares with `VOLUME`; undefined when the engine does not have the image. */
  imageVolumes(image: string): Promise<readonly string[] | undefined>;
  create(request: ContainerRequest): Promise<{ readonly id: string }>;
  start(containerId: string): Promise<void>;
  /** Sends the stop signal, waits `graceMs`, then kills. Resolves when it has exited. */
  stop(containerId: string, graceMs: number): Promise<void>;
  /** Sends a running container's first process a signal (SIGHUP); 'already-exists' when it does not run. */
  signal(containerId: string, signal: string): Promise<void>;
  /** Removes a container with its anonymous volumes, running or not. */
  remove(containerId: string): Promise<void>;
  inspect(containerId: string): Promise<ContainerState>;
  /** Containers that have all of `labels`, running or not. */
  list(labels: Readonly<Record<string, string>>): Promise<readonly ContainerState[]>;
  logs(containerId: string, options: LogOptions, signal: AbortSignal): AsyncIterable<EngineLogLine>;
  /**
   * Creates a network unless one with this name and these labels exists, also when several daemons do so at
   * once. Resolves with its id; 'already-exists' when the name belongs to a network without these labels.
   */
  ensureNetwork(request: EngineNetworkRequest): Promise<string>;
  /**
   * Does nothing when it does not exist; resolves with false while containers, running or not, still use it.
   * `endedLabel`: those with this label that have ended don't count, because they are never started again.
   */
  removeNetwork(name: string, endedLabel?: string): Promise<boolean>;
  /**
   * Addresses, without prefix, that containers have or get again when they start; absent where the engine has
   * none.
   */
  addressesInUse?(): Promise<ReadonlySet<string>>;
  /** The containers that have one of these addresses; absent where the engine has none. */
  containersAt?(addresses: ReadonlySet<string>): Promise<readonly AddressedContainer[]>;
  listNetworks(
    labels: Readonly<Record<string, string>>,
  ): Promise<readonly { readonly name: string; readonly labels: Readonly<Record<string, string>> }[]>;
  /** Calls `listener` with all events from now on until `signal`; reconnects when the connection breaks. */
  watch(listener: (event: EngineEvent) => void, signal: AbortSignal): void;
  /**
   * Opens a connection to the engine's HTTP API, for requests that are forwarded unchanged; each side can end
   * on its own. 'not-supported' where the engine has no such API.
   */
  connect(): Promise<Duplex>;
  /** The engine's responses to GET /info and GET /version. */
  facts(): Promise<{ readonly info: Record<string, unknown>; readonly version: Record<string, unknown> }>;
}
