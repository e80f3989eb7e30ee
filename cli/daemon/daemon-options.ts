/** The daemon's options: its directories and addresses, and its adapters to the machine. */
import type { AgentOptions } from '../../agent/agent.ts';
import type { Engine } from '../../agent/engine/engine.ts';
import type { GenericResource } from '../../proto/objects/objects.ts';
import type { Clock, Log, Random } from '../../proto/runtime/runtime.ts';
import type { HostNetwork } from './network-capabilities.ts';

export interface DaemonOptions {
  readonly dataDir: string;
  /** Directory on a tmpfs for secrets of this daemon's tasks. */
  readonly runDir: string;
  readonly listenAddress: string;
  /** Undefined: chosen when the node joins or creates a cluster. */
  readonly advertiseAddress: string | undefined;
  /** HOST:PORT, or empty for none; undefined: the advertised host with the port of gossip-relay.ts. */
  readonly gossipAddress?: string | undefined;
  readonly hostname: AgentOptions['hostname'];
  readonly genericResources?: readonly GenericResource[];
  /** See daemonPortsLabel. */
  readonly daemonPorts?: readonly number[];
  readonly engine: Engine;
  /** The host's network, for networks between hosts; undefined: none. */
  readonly hostNetwork?: HostNetwork;
  /** For tasks that mount the engine's socket; undefined: they get that one. */
  readonly dockerSocket?: AgentOptions['dockerSocket'];
  readonly clock: Clock;
  readonly random: Random;
  readonly log: Log;
  /** Called after an error that the daemon can't recover from: the process should end with its message. */
  readonly onFatal: (error: unknown) => void;
}
