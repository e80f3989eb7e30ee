/** What an agent gets from its daemon. */
import type { NetworkCauses } from '../proto/objects/node-labels.ts';
import type { GenericResource, TLSInfo } from '../proto/objects/objects.ts';
import type { NodeIdentity } from '../proto/rpc/grpc.ts';
import type { ShoalError } from '../proto/runtime/errors.ts';
import type { Clock, Log, Random } from '../proto/runtime/runtime.ts';
import type { ConnectDispatcher } from './dispatcher-client.ts';
import type { DockerSocketOptions } from './docker-socket/docker-socket.ts';
import type { Engine } from './engine/engine.ts';
import type { KernelRules } from './network/capability-probe.ts';
import type { DataPlaneOptions } from './network/data-plane.ts';
import type { Kernel } from './network/kernel/kernel.ts';
import type { HaproxyOptions } from './routes/host-checks.ts';
import type { TaskFiles } from './tasks/secret-files.ts';
import type { TaskStore } from './tasks/task-store.ts';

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
   * memory), and those that tasks may write in <dataDir>/agent/files.
   */
  readonly dataDir: string;
  readonly runDir: string;
  /** Generic resources of the node; they override the engine's own of the same kind. */
  readonly genericResources?: readonly GenericResource[];
  /** See daemonPortsLabel. */
  readonly daemonPorts?: readonly number[];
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
    /** Absent: this node serves no routes. */
    readonly haproxy?: HaproxyOptions;
  };
  /** For tasks that mount the engine's socket; absent: they get that one. */
  readonly dockerSocket?: Pick<DockerSocketOptions, 'program' | 'enginePath'> | undefined;
  /** Called with the time from the arrival of each update of networks until its rules were programmed. */
  readonly onProgrammed?: (tookMs: number) => void;
  /** Why this node has no networks between hosts; absent where it has them, or they are not wanted. */
  readonly dataPlaneMissing?: string | undefined;
  readonly networkCauses?: NetworkCauses | undefined;
  /** Set where a proxy answers published ports instead; `limits`: what that can't do, in words. */
  readonly proxy?: { readonly limits: string };
  /** Replacements for gRPC, the task store on disk and the files in memory. */
  readonly connect?: ConnectDispatcher;
  readonly taskStore?: TaskStore;
  readonly files?: TaskFiles;
}
