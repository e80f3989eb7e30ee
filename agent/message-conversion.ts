/**
 * Converts between SwarmKit's worker protocol and the agent's own types. Pure.
 */

import type { AssignmentsMessage__Output } from '../proto/generated/docker/swarmkit/v1/AssignmentsMessage.ts';
import type { Config__Output } from '../proto/generated/docker/swarmkit/v1/Config.ts';
import type { Network__Output } from '../proto/generated/docker/swarmkit/v1/Network.ts';
import type { NetworkAttachment__Output } from '../proto/generated/docker/swarmkit/v1/NetworkAttachment.ts';
import type { NodeDescription } from '../proto/generated/docker/swarmkit/v1/NodeDescription.ts';
import type { Secret__Output } from '../proto/generated/docker/swarmkit/v1/Secret.ts';
import type { SessionMessage__Output } from '../proto/generated/docker/swarmkit/v1/SessionMessage.ts';
import type { SubscriptionMessage__Output } from '../proto/generated/docker/swarmkit/v1/SubscriptionMessage.ts';
import type { Task__Output } from '../proto/generated/docker/swarmkit/v1/Task.ts';
import type { TaskStatus, TaskStatus__Output } from '../proto/generated/docker/swarmkit/v1/TaskStatus.ts';
import {
  daemonVersionLabel,
  dataPathLabel,
  dataPlaneLabel,
  dataPlaneLimitsLabel,
  dataPlaneMissingLabel,
  encryptionLabel,
  encryptionMissingLabel,
  engineDiskLabel,
  engineIdLabel,
  engineUnavailableLabel,
} from '../proto/objects/node-labels.ts';
import type { GenericResource } from '../proto/objects/objects.ts';
import {
  type TaskState,
  taskStateOfWire,
  taskStateRank,
  wireTaskState,
} from '../proto/objects/task-state.ts';
import { agentCapabilities, capabilitiesLabel } from '../proto/options/agent-capabilities.ts';
import { millisecondsOf, wireGenericResource, wireTime } from '../proto/rpc/wire-values.ts';
import type { ContainerState, EngineDescription } from './engine/engine.ts';

export type WireTask = Task__Output;
export type WireSecret = Secret__Output;
export type WireConfig = Config__Output;
export type WireNetwork = Network__Output;
export type WireAttachment = NetworkAttachment__Output;
export type WireStatus = TaskStatus;
export type WireAssignments = AssignmentsMessage__Output;
export type WireSessionMessage = SessionMessage__Output;
export type WireSubscription = SubscriptionMessage__Output;
export type WireDescription = NodeDescription;

/** A task's observed status. */
export interface AgentStatus {
  readonly state: TaskState;
  /** Docker's word for the step, e.g. "started". */
  readonly message: string;
  /** Why it waits or failed; empty when all is well. */
  readonly err: string;
  /** Milliseconds since the epoch. */
  readonly atMs: number;
  readonly container?: { readonly id: string; readonly pid: number; readonly exitCode: number };
  readonly ports?: ContainerState['ports'];
}

/** The managers' desired state of a task; `shutdown` includes all states that end it. */
export type Desired = 'ready' | 'running' | 'shutdown';

export function desiredOf(task: WireTask): Desired {
  const desired = taskStateRank[taskStateOfWire(task.desired_state)];
  if (desired >= taskStateRank.shutdown) return 'shutdown';
  return desired >= taskStateRank.running ? 'running' : 'ready';
}

/** The last status that the managers have of a task. */
export function statusOfWire(status: TaskStatus__Output | undefined): AgentStatus {
  return {
    state: taskStateOfWire(status?.state),
    message: status?.message ?? '',
    err: status?.err ?? '',
    atMs: millisecondsOf(status?.timestamp),
    ...(status?.container?.container_id && {
      container: {
        id: status.container.container_id,
        pid: status.container.pid ?? 0,
        exitCode: status.container.exit_code ?? 0,
      },
    }),
  };
}

export function statusToWire(status: AgentStatus, nodeId: string): WireStatus {
  const wire: WireStatus = {
    timestamp: wireTime(status.atMs),
    state: wireTaskState(status.state),
    message: status.message,
    err: status.err,
    applied_by: nodeId,
    applied_at: wireTime(status.atMs),
  };
  if (status.container !== undefined) {
    const { id, pid, exitCode } = status.container;
    wire.container = { container_id: id, pid, exit_code: exitCode };
    wire.runtime_status = 'container';
  }
  if (status.ports !== undefined && status.ports.length > 0) {
    wire.port_status = {
      ports: status.ports.map(({ protocol, targetPort, publishedPort }) => ({
        protocol: protocol === 'udp' ? 'UDP' : protocol === 'sctp' ? 'SCTP' : 'TCP',
        target_port: targetPort,
        published_port: publishedPort,
        publish_mode: 'HOST',
      })),
    };
  }
  return wire;
}

/** The contents of a node's description. */
export interface NodeFacts {
  readonly hostname: string;
  /** The version of this daemon. */
  readonly version: string;
  /** The engine's last description; undefined when it never answered. */
  readonly engine: EngineDescription | undefined;
  /** Why the engine does not answer; undefined while it does. */
  readonly unavailableBecause: string | undefined;
  /** Says that the engine's disk is filling up; undefined while it has room. */
  readonly fullDisk?: string | undefined;
  /** The generic resources from the daemon's flags. */
  readonly genericResources: readonly GenericResource[];
  /** The address for the traffic of networks; undefined: the node's own. */
  readonly dataPathAddress?: string | undefined;
  /** `vxlan`: the node's networks reach other hosts; `proxy`: they do not, but published ports are answered. */
  readonly dataPlane?: 'vxlan' | 'proxy' | undefined;
  /** Why the node has no data plane, in words. */
  readonly dataPlaneMissing?: string | undefined;
  /** What encrypts networks; undefined: the node can't encrypt. */
  readonly encryption?: string | undefined;
  /** Why it can't encrypt, in words; undefined where it can, or has no networks between hosts. */
  readonly encryptionMissing?: string | undefined;
  /** Features of the data plane that are missing or work differently on this host, in words. */
  readonly dataPlaneLimits?: string | undefined;
}

/**
 * A node's description. A node whose engine never answered has no resources, so that no task is placed there.
 */
export function describeNode(facts: NodeFacts): WireDescription {
  const { hostname, version, engine, unavailableBecause, genericResources, dataPathAddress, dataPlane } =
    facts;
  // Managers also recognize our agents by this label, so it is set even before the engine has answered.
  const labels: Record<string, string> = { ...engine?.labels, [engineIdLabel]: engine?.engineId ?? '' };
  labels[capabilitiesLabel] = agentCapabilities.join(',');
  labels[daemonVersionLabel] = version;
  if (unavailableBecause !== undefined) labels[engineUnavailableLabel] = unavailableBecause;
  if (facts.fullDisk !== undefined) labels[engineDiskLabel] = facts.fullDisk;
  if (dataPlane !== undefined) labels[dataPlaneLabel] = dataPlane;
  if (facts.encryption !== undefined) labels[encryptionLabel] = facts.encryption;
  if (facts.encryptionMissing !== undefined) labels[encryptionMissingLabel] = facts.encryptionMissing;
  if (facts.dataPlaneLimits !== undefined) labels[dataPlaneLimitsLabel] = facts.dataPlaneLimits;
  if (facts.dataPlaneMissing !== undefined) labels[dataPlaneMissingLabel] = facts.dataPlaneMissing;
  if (dataPathAddress !== undefined) labels[dataPathLabel] = dataPathAddress;
  return {
    hostname,
    platform: {
      architecture: engine?.platform.Architecture ?? '',
      os: engine?.platform.OS ?? '',
    },
    resources: {
      nano_cpus: String(engine?.nanoCpus ?? 0),
      memory_bytes: String(engine?.memoryBytes ?? 0),
      generic: genericOf(genericResources, engine?.genericResources ?? []).map(wireGenericResource),
    },
    engine: {
      engine_version: engine?.engineVersion ?? '',
      labels,
      plugins: (engine?.plugins ?? []).map(({ type, name }) => ({ type, name })),
    },
  };
}

/** Generic resources of each kind from the daemon's flags, else from the engine. */
function genericOf(
  own: readonly GenericResource[],
  engine: readonly GenericResource[],
): readonly GenericResource[] {
  const kindOf = (one: GenericResource) => one.NamedResourceSpec?.Kind ?? one.DiscreteResourceSpec?.Kind;
  const configured = new Set(own.map(kindOf));
  return [...own, ...engine.filter((one) => !configured.has(kindOf(one)))];
}
