/** The daemon's options: its directories and addresses, and its adapters to the machine. */
import type { AgentOptions } from '../../agent/agent.ts';
import type { Engine } from '../../agent/engine/engine.ts';
import type { GenericResource } from '../../proto/objects/objects.ts';
import type { Runtime } from '../../proto/runtime/runtime.ts';
import type { HostNetwork } from './network-capabilities.ts';

export interface DaemonOptions extends Runtime {
  readonly dataDir: string;
  /** Directory on a tmpfs for secrets of this daemon's tasks. */
  readonly runDir: string;
  readonly listenAddress: string;
  /** If undefined, the address is chosen when the node joins or creates a cluster. */
  readonly advertiseAddress: string | undefined;
  /** HOST:PORT, or empty to disable gossip. Defaults to the advertised host with the port from gossip-relay.ts. */
  readonly gossipAddress?: string | undefined;
  readonly hostname: AgentOptions['hostname'];
  readonly genericResources?: readonly GenericResource[];
  /** The ports on which the daemon itself listens; see daemonPortsLabel. */
  readonly daemonPorts?: readonly number[];
  readonly mirrors?: AgentOptions['mirrors'];
  readonly rebootableHost?: AgentOptions['rebootableHost'];
  readonly engine: Engine;
  /** The host's support for overlay networks. Absent when the node can't use them. */
  readonly hostNetwork?: HostNetwork;
  /** The socket for tasks that mount the engine's socket. If undefined, those tasks get the engine's own socket. */
  readonly dockerSocket?: AgentOptions['dockerSocket'];
  /** Called after an unrecoverable error. The process should exit with the error's message. */
  readonly onFatal: (error: unknown) => void;
}
