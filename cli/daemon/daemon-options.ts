/** The daemon's options: its directories and addresses, and its adapters to the machine. */
import type { AgentOptions } from '../../agent/agent.ts';
import type { Engine } from '../../agent/engine/engine.ts';
import type { HeldIdentity } from '../../agent/identity/identity-options.ts';
import type { ClusterId, NodeId } from '../../proto/objects/ids.ts';
import type { GenericResource } from '../../proto/objects/objects.ts';
import { gossipPort } from '../../proto/options/ports.ts';
import type { Clock, Log, Random } from '../../proto/runtime/runtime.ts';
import type { NodeSettings } from './directory/node-settings.ts';
import { directoriesOf } from './directory/stored-state.ts';
import { hostOf } from './host-addresses.ts';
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

/** The options that the agent takes unchanged. */
export function agentOptionsOf(options: DaemonOptions) {
  const { engine, clock, random, log, dataDir, runDir, hostname, dockerSocket } = options;
  const { genericResources = [] } = options;
  return { engine, clock, random, log, dataDir, runDir, hostname, dockerSocket, genericResources };
}

/** A manager's options, from those of the daemon, the node's certificate and its addresses. */
export function managerOptionsOf(options: DaemonOptions, held: HeldIdentity, settings: NodeSettings) {
  const { clock, random, log, dataDir, gossipAddress, onFatal } = options;
  const { listenAddress, advertiseAddress } = settings;
  return {
    identity: held.identity,
    nodeId: held.certificate.nodeId as NodeId,
    clusterId: held.certificate.clusterId as ClusterId,
    listenAddress,
    advertiseAddress,
    gossipAddress: gossipAddress ?? `${hostOf(advertiseAddress)}:${gossipPort}`,
    folder: directoriesOf(dataDir).raft,
    clock,
    random,
    log,
    onFailure: onFatal,
  };
}
