/**
 * The leader's side of shoal.v1.Endpoints/Watch: sends each node's data plane its desired state, and tracks what it
 * has programmed. In: nodes' watches and reports, commits of the store. Out: updates, first a complete one, then
 * changes; and `onDrained` when an endpoint that is to stop gets no new connections from any node. Its agent is told
 * to stop the task only then. That wait has a timeout, so that a node that does not respond can't delay others for
 * long.
 */
import type { EndpointsAnswer } from '../../../proto/generated/shoal/v1/EndpointsAnswer.ts';
import type { EndpointsQuestion } from '../../../proto/generated/shoal/v1/EndpointsQuestion.ts';
import type { EndpointsReport } from '../../../proto/generated/shoal/v1/EndpointsReport.ts';
import type { EndpointsUpdate } from '../../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import type { ProgrammedResponse } from '../../../proto/generated/shoal/v1/ProgrammedResponse.ts';
import { dataPlaneOf, hasDataPlane, isProxy, whyNotQueryable } from '../../../proto/networks/data-plane.ts';
import type { NetworkId, NodeId, ServiceId, TaskId } from '../../../proto/objects/ids.ts';
import { dataPathLabel } from '../../../proto/objects/node-labels.ts';
import type { ClusterNode, Task } from '../../../proto/objects/objects.ts';
import type { Sink, StreamHandle } from '../../../proto/rpc/grpc-stream.ts';
import { asShoalError, isShoalError, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Clock, Log, Timer } from '../../../proto/runtime/runtime.ts';
import type { Commit, StoreEvent } from '../../model/store-event.ts';
import type { View } from '../../model/view.ts';
import { Coalescer } from '../coalescer.ts';
import type { StatusChange } from '../status-batch.ts';
import { AttachmentRecords } from './container-attachments.ts';
import { drainTimeoutMs, EndpointDrains } from './endpoint-draining.ts';
import { isDraining, isEndpoint, networkIdsOf, nodesReaching, relevantNetworks } from './endpoint-state.ts';
import { EndpointUpdates, type NodeProgress } from './endpoint-updates.ts';
import { NodeProblems } from './node-problems.ts';
import { NodeQueries } from './node-queries.ts';

/** Changes within this time share one update. */
const coalesceMs = 10;
/** The maximum number of unconfirmed updates per node whose latency is measured. */
const maxUnconfirmed = 1_000;

export interface EndpointPublisherOptions {
  readonly store: View;
  readonly clock: Clock;
  readonly log: Log;
  /** The task's endpoint is drained on all nodes: its agent may be told to stop it. */
  readonly onDrained: (task: Task) => void;
  /** Called with the programming latency: the time from a change to a node's report that its kernel has it. */
  readonly observeConvergence?: ((tookMs: number) => void) | undefined;
  /** Resolves when the change is committed. */
  readonly commit: (change: StatusChange) => Promise<void>;
}

export interface WatchHandle extends StreamHandle {
  report(report: EndpointsReport): void;
}

interface Watcher extends NodeProgress {
  readonly sink: Sink<EndpointsUpdate>;
  readonly coalescer: Coalescer;
  /** The time of the first change since the last update. */
  changedAtMs: number | undefined;
  /** Sent updates that are not confirmed yet, with the times of their changes. */
  unconfirmed: { readonly revision: number; readonly atMs: number }[];
}

export class EndpointPublisher {
  readonly #options: EndpointPublisherOptions;
  readonly #watchers = new Map<NodeId, Watcher>();
  readonly #drains: EndpointDrains;
  readonly #problems: NodeProblems;
  readonly #queries: NodeQueries;
  readonly #attachments: AttachmentRecords;
  readonly #updates: EndpointUpdates;
  #flush: Timer | undefined;
  #flushedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: EndpointPublisherOptions) {
    this.#options = options;
    this.#drains = new EndpointDrains(options);
    this.#problems = new NodeProblems(options);
    this.#queries = new NodeQueries(options.clock);
    const onRefused = (nodeId: NodeId) => this.#watchers.get(nodeId)?.coalescer.wake();
    this.#attachments = new AttachmentRecords({ ...options, onRefused });
    this.#updates = new EndpointUpdates(options.store, this.#attachments);
  }

  /**
   * Starts on a new leader. It does not know what the previous leader had drained, so nodes get `graceMs` to connect,
   * and then confirm again.
   */
  start(graceMs: number): void {
    for (const task of this.#options.store.list('task')) {
      if (isDraining(task) && isEndpoint(this.#options.store, task)) {
        this.#drain(task, graceMs + drainTimeoutMs);
      }
    }
  }

  /** Opens a node's watch, which replaces an earlier one. */
  watch(nodeId: NodeId, sink: Sink<EndpointsUpdate>): WatchHandle {
    this.#close(nodeId, new ShoalError('conflict', 'the node opened a newer watch'));
    const watcher: Watcher = {
      nodeId,
      sink,
      networks: new Map(),
      services: new Map(),
      dirtyNetworks: 'all',
      dirtyServices: new Set(),
      attachments: '',
      isFirst: true,
      sent: 0,
      confirmed: 0,
      changedAtMs: undefined,
      unconfirmed: [],
      coalescer: new Coalescer(
        () => this.#sendUpdate(watcher),
        (error) => {
          this.#options.log.error(
            { node: nodeId, error: messageOf(error) },
            "can't send endpoints to the node",
          );
          sink.end(asShoalError(error));
        },
      ),
    };
    this.#watchers.set(nodeId, watcher);
    watcher.coalescer.wake();
    return {
      report: (report) => this.#onReport(watcher, report),
      close: () => {
        if (this.#watchers.get(nodeId) === watcher) this.#close(nodeId);
      },
    };
  }

  /** Ends every watch. */
  stop(error: ShoalError): void {
    this.#flush?.cancel();
    this.#drains.stop();
    this.#problems.stop();
    this.#attachments.stop();
    for (const nodeId of [...this.#watchers.keys()]) this.#close(nodeId, error);
  }

  programmed(networkId: NetworkId): ProgrammedResponse {
    return this.#updates.programmed(networkId, this.#watchers);
  }

  /**
   * Sends a diagnostic query to a node's data plane. Rejects with 'unavailable' when the node has no watch; see
   * NodeQueries.
   */
  async query(nodeId: NodeId, query: EndpointsQuestion): Promise<EndpointsAnswer> {
    const watcher = this.#watchers.get(nodeId);
    const node = this.#options.store.get('node', nodeId);
    if (node === undefined) throw new ShoalError('not-found', `node ${nodeId} not found`);
    const name = node.Description.Hostname || node.ID;
    if (watcher === undefined) {
      throw new ShoalError('unavailable', `node ${name} can't be asked: ${whyNotQueryable(node)}`);
    }
    try {
      return await this.#queries.query(nodeId, query, (question) => void watcher.sink.send({ question }));
    } catch (error) {
      throw isShoalError(error) ? new ShoalError(error.code, `node ${name}: ${error.message}`) : error;
    }
  }

  /** Whether a node may still send connections to the task, which is to stop. */
  isWithheld(taskId: TaskId): boolean {
    return this.#drains.isWithheld(taskId);
  }

  /** Must be called with each commit before agents are sent anything about it. */
  onCommit(commit: Commit): void {
    if (commit.kind === 'restored') {
      this.#updates.forget();
      for (const watcher of this.#watchers.values()) {
        watcher.dirtyNetworks = 'all';
        watcher.coalescer.wake();
      }
      return;
    }
    const services = new Set<ServiceId>();
    const networks = new Set<NetworkId>();
    for (const event of commit.events) this.#collectChanges(event, services, networks);
    if (services.size + networks.size === 0) return;
    this.#updates.forget(services);
    for (const watcher of this.#watchers.values()) {
      for (const id of services) watcher.dirtyServices.add(id);
      if (watcher.dirtyNetworks !== 'all') for (const id of networks) watcher.dirtyNetworks.add(id);
    }
    const now = this.#options.clock.monotonicMs();
    for (const watcher of this.#watchers.values()) watcher.changedAtMs ??= now;
    // After a pause the first change is sent at once, with others of the same turn of the event loop.
    this.#flush ??= this.#options.clock.after(now - this.#flushedAtMs < coalesceMs ? coalesceMs : 0, () => {
      this.#flush = undefined;
      this.#flushedAtMs = this.#options.clock.monotonicMs();
      for (const watcher of this.#watchers.values()) watcher.coalescer.wake();
    });
  }

  #collectChanges(event: StoreEvent, services: Set<ServiceId>, networks: Set<NetworkId>): void {
    const { store } = this.#options;
    switch (event.kind) {
      case 'task': {
        if (isUnchangedEndpoint(event)) return;
        services.add(event.object.ServiceID);
        const startsDraining =
          event.op === 'update' &&
          isDraining(event.object) &&
          !!event.previous &&
          !isDraining(event.previous);
        if (startsDraining && isEndpoint(store, event.object)) this.#drain(event.object);
        return;
      }
      case 'service':
        services.add(event.object.ID);
        return;
      case 'network':
        networks.add(event.object.ID);
        return;
      case 'node':
        if (
          event.op === 'update' &&
          event.previous !== undefined &&
          hasSamePeerState(event.previous, event.object)
        )
          return;
        for (const node of [event.object, ...(event.previous ? [event.previous] : [])]) {
          for (const id of networkIdsOf(node)) networks.add(id);
          for (const { NetworkID } of node.ContainerAddresses ?? []) networks.add(NetworkID);
          for (const { ServiceID } of node.Problems ?? []) if (ServiceID) services.add(ServiceID);
        }
        // A node with a proxy is on no network. It is sent published services from now on.
        if (isProxy(event.object) && !(event.previous && isProxy(event.previous))) {
          for (const id of relevantNetworks(store, event.object)) networks.add(id);
        }
        if (event.op === 'remove' || !mustConfirm(event.object)) this.#drains.nodeDown(event.object.ID);
        // Whether its tasks are endpoints may have changed.
        for (const task of store.find('task', 'node', event.object.ID)) services.add(task.ServiceID);
        return;
      default:
        return;
    }
  }

  /** Waits for every node that can send connections to the task, whether it is connected at present or not. */
  #drain(task: Task, boundMs?: number): void {
    const nodes = nodesReaching(this.#options.store, task).filter(mustConfirm);
    this.#drains.begin(task, new Set(nodes.map(({ ID }) => ID)), boundMs);
  }

  #onReport(watcher: Watcher, report: EndpointsReport): void {
    const key = report.wireguard_public_key ?? '';
    if (key !== (this.#updates.publicKeys.get(watcher.nodeId) ?? '')) this.#onPublicKey(watcher.nodeId, key);
    watcher.confirmed = Number(report.revision || 0);
    this.#observeConfirmed(watcher);
    this.#drains.confirmed(watcher.nodeId, watcher.confirmed);
    if (report.answer) this.#queries.onResponse(watcher.nodeId, report.answer);
    if (report.attachments_known) this.#attachments.request(watcher.nodeId, report.attachments ?? []);
    if (report.problems_known)
      this.#problems.report(watcher.nodeId, report.problems ?? [], report.host_networks);
  }

  /** A node's first update contains no changes, so it is not measured. */
  #observeConfirmed({ confirmed, unconfirmed }: Watcher): void {
    const now = this.#options.clock.monotonicMs();
    while (unconfirmed[0] !== undefined && unconfirmed[0].revision <= confirmed) {
      const { atMs } = unconfirmed.shift()!;
      this.#options.observeConvergence?.(now - atMs);
    }
  }

  #onPublicKey(nodeId: NodeId, key: string): void {
    this.#updates.publicKeys.set(nodeId, key);
    const node = this.#options.store.get('node', nodeId);
    const networks = node === undefined ? [] : networkIdsOf(node);
    for (const watcher of this.#watchers.values()) {
      if (watcher.dirtyNetworks !== 'all') for (const id of networks) watcher.dirtyNetworks.add(id);
      watcher.coalescer.wake();
    }
  }

  #close(nodeId: NodeId, error?: ShoalError): void {
    const watcher = this.#watchers.get(nodeId);
    if (watcher === undefined) return;
    this.#watchers.delete(nodeId);
    watcher.coalescer.stop();
    if (error !== undefined) watcher.sink.end(error);
    this.#queries.disconnected(nodeId);
    this.#drains.disconnected(nodeId);
  }

  #sendUpdate(watcher: Watcher): Promise<void> | undefined {
    const { store } = this.#options;
    const update = this.#updates.updateFor(watcher);
    const index = store.index;
    const sentServices = new Set([
      ...(update?.services ?? []).map(({ id }) => id),
      ...(update?.removed_services ?? []),
    ]);
    this.#drains.notified(watcher.nodeId, index, (id) => sentServices.has(id));
    const atMs = watcher.changedAtMs;
    watcher.changedAtMs = undefined;
    if (update === undefined) return undefined;
    watcher.sent = index;
    const isMeasured = !update.complete && watcher.unconfirmed.length < maxUnconfirmed;
    if (atMs !== undefined && isMeasured) watcher.unconfirmed.push({ revision: index, atMs });
    return watcher.sink.send({
      ...update,
      revision: String(index),
      data_path_port: store.cluster()?.DataPathPort ?? 0,
    });
  }
}

/** Whether the node may send connections to tasks of other nodes, and is able to confirm that it stopped. */
function mustConfirm(node: ClusterNode): boolean {
  return node.Status.State !== 'down' && hasDataPlane(node);
}

function isUnchangedEndpoint({ op, object, previous }: Extract<StoreEvent, { kind: 'task' }>): boolean {
  return (
    op === 'update' &&
    previous !== undefined &&
    (previous.Status.State === 'running') === (object.Status.State === 'running') &&
    isDraining(previous) === isDraining(object) &&
    previous.Status.PortStatus === object.Status.PortStatus &&
    previous.NodeID === object.NodeID &&
    previous.NetworksAttachments === object.NetworksAttachments
  );
}

function hasSamePeerState(before: ClusterNode, after: ClusterNode): boolean {
  return (
    before.Attachments === after.Attachments &&
    before.Problems === after.Problems &&
    before.ContainerAttachments === after.ContainerAttachments &&
    before.ContainerAddresses === after.ContainerAddresses &&
    before.Status.Addr === after.Status.Addr &&
    (before.Status.State === 'down') === (after.Status.State === 'down') &&
    before.Description.Hostname === after.Description.Hostname &&
    before.Description.Engine.Labels[dataPathLabel] === after.Description.Engine.Labels[dataPathLabel] &&
    dataPlaneOf(before).kind === dataPlaneOf(after).kind
  );
}
