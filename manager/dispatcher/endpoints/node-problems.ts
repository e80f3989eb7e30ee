/**
 * Stores the problems that nodes' data planes report, and the networks of their hosts, with each node. In: complete
 * reports. Out: changes of the node when a report differs from what is stored, one at a time and with a minimum
 * interval, because each is a log entry. What could not be stored is stored with a later report.
 */

import type { EndpointsHostNetwork } from '../../../proto/generated/shoal/v1/EndpointsHostNetwork.ts';
import type { EndpointsProblem } from '../../../proto/generated/shoal/v1/EndpointsProblem.ts';
import { rangeOf } from '../../../proto/networks/host-overlap.ts';
import { type HostNetwork, hostNetworkKinds, maxHostNetworks } from '../../../proto/objects/host-networks.ts';
import { asId, type NodeId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, NodeProblem } from '../../../proto/objects/objects.ts';
import { sameValue } from '../../../proto/objects/spec-normalization.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Clock, Log } from '../../../proto/runtime/runtime.ts';
import type { View } from '../../model/view.ts';
import type { StatusChange } from '../status-batch.ts';

/** Limits of what is stored for a node, whatever it sends. */
const maxProblems = 100;
const maxMessageCharacters = 500;
const maxNameCharacters = 15;
/** The minimum interval between changes of one node's problems. */
export const problemsGapMs = 1_000;

/**
 * The problems in a report, each with the time when it was first reported; undefined when they equal the stored ones.
 */
export function problemsOf(
  reported: readonly EndpointsProblem[],
  stored: readonly NodeProblem[],
  now: number,
): NodeProblem[] | undefined {
  const since = new Map(stored.map((problem) => [keyOf(problem), problem.Since]));
  const byKey = new Map<string, NodeProblem>();
  for (const { message, network_id, service_id, port, blocks_tasks } of reported.slice(0, maxProblems)) {
    const fields = {
      Message: (message ?? '').slice(0, maxMessageCharacters),
      ...(network_id ? { NetworkID: asId<NonNullable<NodeProblem['NetworkID']>>(network_id) } : {}),
      ...(service_id ? { ServiceID: asId<NonNullable<NodeProblem['ServiceID']>>(service_id) } : {}),
      ...(port ? { Port: port.slice(0, maxNameCharacters) } : {}),
      ...(blocks_tasks ? { BlocksTasks: true as const } : {}),
    };
    const key = keyOf(fields);
    byKey.set(key, { ...fields, Since: since.get(key) ?? new Date(now).toISOString() });
  }
  const isStored = (problem: NodeProblem) => {
    const reported = byKey.get(keyOf(problem));
    return reported && reported.BlocksTasks === problem.BlocksTasks && reported.Port === problem.Port;
  };
  return byKey.size === since.size && stored.every(isStored) ? undefined : [...byKey.values()];
}

/** The valid host networks in a report; undefined when they equal the stored ones, or the report has none. */
export function hostNetworksOf(
  reported: readonly EndpointsHostNetwork[],
  stored: readonly HostNetwork[] | undefined,
): HostNetwork[] | undefined {
  const networks = reported.slice(0, maxHostNetworks).flatMap(({ kind, address: Address = '', device }) => {
    const Kind = hostNetworkKinds.find((one) => one === kind);
    return Kind ? [{ Kind, Address, ...(device ? { Device: device.slice(0, maxNameCharacters) } : {}) }] : [];
  });
  const isStored = (list: readonly HostNetwork[]) => list.length === 0 || sameValue(list, stored);
  // Nearly all reports repeat what is stored, so addresses are parsed only after a difference.
  if (isStored(networks)) return undefined;
  const valid = networks.filter(rangeOf);
  return isStored(valid) ? undefined : valid;
}

function keyOf({ Message, NetworkID, ServiceID }: Omit<NodeProblem, 'Since'>): string {
  return JSON.stringify([NetworkID ?? '', ServiceID ?? '', Message]);
}

export interface NodeProblemsOptions {
  readonly store: View;
  readonly clock: Clock;
  readonly log: Log;
  /** Resolves when the change is committed. */
  readonly commit: (change: StatusChange) => Promise<void>;
}

interface Report {
  readonly problems: readonly EndpointsProblem[];
  readonly hostNetworks: readonly EndpointsHostNetwork[];
}

export class NodeProblems {
  readonly #options: NodeProblemsOptions;
  /** By node, the latest report that is being stored or waits to be. */
  readonly #latest = new Map<NodeId, Report>();

  constructor(options: NodeProblemsOptions) {
    this.#options = options;
  }

  /** Handles a node's report of all its problems and of its host's networks. */
  report(nodeId: NodeId, problems: Report['problems'], hostNetworks: Report['hostNetworks'] = []): void {
    const report = { problems, hostNetworks };
    const isStoring = this.#latest.has(nodeId);
    if (!isStoring && this.#changeOf(nodeId, report) === undefined) return;
    this.#latest.set(nodeId, report);
    if (!isStoring) void this.#store(nodeId, report);
  }

  /** Stops storing reports. */
  stop(): void {
    this.#latest.clear();
  }

  async #store(nodeId: NodeId, report: Report): Promise<void> {
    const { clock, log, commit } = this.#options;
    const change = this.#changeOf(nodeId, report);
    if (change === undefined) {
      this.#latest.delete(nodeId);
      return;
    }
    await commit(change).catch((error: unknown) =>
      log.warn(
        { node: nodeId, error: messageOf(error) },
        "can't store a node's problems; its next report is used",
      ),
    );
    clock.after(problemsGapMs, () => {
      const newest = this.#latest.get(nodeId);
      if (newest === report) this.#latest.delete(nodeId);
      else if (newest !== undefined) void this.#store(nodeId, newest);
    });
  }

  #changeOf(nodeId: NodeId, { problems, hostNetworks }: Report): StatusChange | undefined {
    const node: ClusterNode | undefined = this.#options.store.get('node', nodeId);
    const Problems = node && problemsOf(problems, node.Problems ?? [], this.#options.clock.now());
    const HostNetworks = node && hostNetworksOf(hostNetworks, node.HostNetworks);
    if (!Problems && !HostNetworks) return undefined;
    const fields = { ...(Problems && { Problems }), ...(HostNetworks && { HostNetworks }) };
    return { op: 'merge', kind: 'node', id: nodeId, fields };
  }
}
