/** The options and dependencies that the daemon passes to its agent. */

import type { NetworkCauses } from '../proto/objects/node-labels.ts';
import type { GenericResource, TLSInfo } from '../proto/objects/objects.ts';
import type { NodeIdentity } from '../proto/rpc/grpc.ts';
import type { ShoalError } from '../proto/runtime/errors.ts';
import type { Runtime } from '../proto/runtime/runtime.ts';
import type { ConnectDispatcher } from './dispatcher-client.ts';
import type { DockerSocketOptions } from './docker-socket/docker-socket.ts';
import type { Engine } from './engine/engine.ts';
import type { KeepalivedOptions } from './entry-address/entry-address.ts';
import type { RebootableHost } from './maintenance/maintenance.ts';
import type { KernelRules } from './network/capability-probe.ts';
import type { DataPlaneOptions } from './network/data-plane-options.ts';
import type { Kernel } from './network/kernel/kernel.ts';
import type { HaproxyOptions } from './routes/host-checks.ts';
import type { TaskFiles } from './tasks/secret-files.ts';
import type { TaskStore } from './tasks/task-store.ts';
import type { MirrorsOptions } from './volumes/mirrors/mirrors.ts';

/** Provides the node's certificate and key. node-identity.ts implements this interface. */
export interface IdentityProvider {
  /** Returns undefined while the node has no certificate. The agent must not be started in that state. */
  current():
    | { readonly identity: NodeIdentity; readonly certificate: { readonly nodeId: string } }
    | undefined;
  /** The information about the certificate's issuer that `docker node inspect` shows. */
  tlsInfo(): TLSInfo | undefined;
  /** Calls `listener` when the certificate or the root CAs change. Returns a function that removes the listener. */
  onChange(listener: () => void): () => void;
  /** To be called when a manager has rejected the node's certificate. */
  onCertificateRejected?(): void;
}

export interface AgentOptions extends Runtime {
  readonly identity: IdentityProvider;
  readonly engine: Engine;
  /** The node's host name. If this is a function, it is called every 30 s, because the host may be renamed. */
  readonly hostname: string | (() => string);
  /** Called when the managers reject this host because another host is using the same node id. */
  readonly onDuplicate?: (error: ShoalError) => void;
  /** Resolves with the reason why this node can't become a manager, or with '' if it can. */
  readonly promotionObstacle?: () => Promise<string>;
  /** The address for overlay network traffic. Defaults to the node's own address. */
  readonly dataPathAddress?: string | undefined;
  /** Initial manager addresses (host:port), used in addition to the addresses in the task store. */
  readonly managers: readonly string[];
  /**
   * The daemon's directories. The task store is in <dataDir>/agent. Tasks' files are in <runDir>/files (in memory), except for
   * writable files, which are in <dataDir>/agent/files.
   */
  readonly dataDir: string;
  readonly runDir: string;
  /** Generic resources of the node. They override the engine's resources of the same kind. */
  readonly genericResources?: readonly GenericResource[];
  /** The ports that the agent reports to the managers in the label `daemonPortsLabel`. */
  readonly daemonPorts?: readonly number[];
  /** Absent when the daemon can't reboot its host. */
  readonly rebootableHost?: RebootableHost | undefined;
  /** Absent when the node can't have copies of replicated volumes. */
  readonly mirrors?: Pick<MirrorsOptions, 'devices' | 'mounts' | 'decide' | 'adopt'> | undefined;
  /** Settings for overlay networks. Absent when the node has no overlay networks. */
  readonly dataPlane?: {
    readonly kernel: Kernel;
    /** The source address of this node's vxlan packets. When it is empty, the host chooses an address for each peer. */
    readonly local: string;
    readonly encryption?: DataPlaneOptions['encryption'];
    /** Why this node can't encrypt network traffic. Absent when it can. */
    readonly encryptionMissing?: string | undefined;
    /**
     * The command that starts the DNS process, which keeps answering queries while the daemon is down. When absent, the daemon
     * answers queries itself.
     */
    readonly namesProgram?: readonly string[];
    /** A message that lists the features that are missing or work differently on this host, if there are any. */
    readonly limits?: string | undefined;
    /** The optional kernel features that the nftables rules may use. */
    readonly rules?: KernelRules;
    /** Settings for HAProxy. Absent when this node serves no routes. */
    readonly haproxy?: HaproxyOptions;
    /** Absent when this node holds no entry address. */
    readonly keepalived?: KeepalivedOptions;
  };
  /** Settings for the Docker socket that shoald provides to tasks. When absent, tasks that mount the socket get the engine's socket. */
  readonly dockerSocket?: Pick<DockerSocketOptions, 'program' | 'enginePath'> | undefined;
  /** Called for each network update, with the time from its arrival until its rules were programmed. */
  readonly onProgrammed?: (tookMs: number) => void;
  /** Why this node has no overlay networks. Absent when the node has overlay networks or does not want any. */
  readonly dataPlaneMissing?: string | undefined;
  readonly networkCauses?: NetworkCauses | undefined;
  /** Set when a TCP proxy serves published ports instead of a data plane. `limits` describes what the proxy can't do. */
  readonly proxy?: { readonly limits: string };
  /** Optional substitutes for the gRPC client, the on-disk task store and the in-memory task files. */
  readonly connect?: ConnectDispatcher;
  readonly taskStore?: TaskStore;
  readonly files?: TaskFiles;
}
