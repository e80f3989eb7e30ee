/**
 * The leader's side of shoal.v1.Endpoints/Watch: sends each node's data plane its desired state, and tracks what the node has
 * programmed. In: nodes' watches and reports, commits of the store. Out: a complete update followed by changes; and `onDrained`
 * once no node sends new connections to a task that should stop. The task's agent gets the order to stop only then. The wait has
 * a timeout, so that an unresponsive node can't delay other nodes for long.
 */
import type { EndpointsAnswer } from '../../../proto/generated/shoal/v1/EndpointsAnswer.ts';
import type { EndpointsQuestion } from '../../../proto/generated/shoal/v1/EndpointsQuestion.ts';
import type { EndpointsReport } from '../../../proto/generated/shoal/v1/EndpointsReport.ts';
import type { EndpointsUpdate } from '../../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import type { ProgrammedResponse } from '../../../proto/generated/shoal/v1/ProgrammedResponse.ts';
import {
  dataPlaneOf,
  hasDataPlane,
  isProxy,
  returnsReplies,
  whyNotQueryable,
} from '../../../proto/networks/data-plane.ts';
import type { NetworkId, NodeId, ServiceId, TaskId } from '../../../proto/objects/ids.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import { dataPathLabel } from '../../../proto/objects/node-labels.ts';
import type { ClusterNode, Task } from '../../../proto/objects/objects.ts';
import { isTerminal } from '../../../proto/objects/task-state.ts';
import { encryptsTraffic } from '../../../proto/options/cluster-settings.ts';
import type { DuplexHandle, Sink } from '../../../proto/rpc/grpc-stream.ts';
import { asShoalError, type ErrorCode, messageOf, ShoalError } from '../../../proto/runtime/errors.ts';
import type { Timer } from '../../../proto/runtime/runtime.ts';
import { changesImpairments } from '../../model/impairments.ts';
import { changesRouteServers } from '../../model/routes/route-events.ts';
import { graceMsOf } from '../../model/services/stop-grace.ts';
import type { Commit, StoreEvent } from '../../model/store-event.ts';
import type { NodeStream } from '../../node-streams/node-streams.ts';
import { RequestStreams } from '../../node-streams/request-streams.ts';
import { Coalescer } from '../coalescer.ts';
import { AttachmentRecords } from './container-attachments.ts';
import { drainTimeoutMs, EndpointDrains, type EndpointDrainsOptions } from './endpoint-draining.ts';
import {
  ingressAddressesOf,
  isDraining,
  isEndpoint,
  networkIdsOf,
  nodesReaching,
  relevantNetworks,
} from './endpoint-state.ts';
import { EndpointUpdates, type NodeProgress } from './endpoint-updates.ts';
import { LostAddresses } from './lost-addresses.ts';
import { isDrainNeedless } from './needless-drain.ts';
import { NodeProblems, type NodeProblemsOptions } from './node-problems.ts';

/** Changes within this time are sent in one update. */
const coalesceMs = 10;
/** The maximum number of unconfirmed updates per node whose latency is measured. */
const maxUnconfirmed = 1_000;
/** A node reads its kernel's state in under a second. Managers that forward a query to the leader use a longer timeout than this. */
export const queryTimeoutMs = 8_000;
export const maxQueriesPerNode = 16;
/** How long a program that is told to stop has to close its streams by itself. */
export const closingMs = 2_000;

export interface EndpointPublisherOptions extends EndpointDrainsOptions, NodeProblemsOptions {
  /** Receives the delay between a change and a node's report that it has programmed the change. */
  readonly observeConvergence?: ((tookMs: number) => void) | undefined;
}

interface Watcher extends NodeProgress, NodeStream<EndpointsUpdate> {
  readonly coalescer: Coalescer;
  /** The time of the first change since the last update. */
  changedAtMs?: number | undefined;
  /** Sent updates that are not confirmed yet, with the times of their changes. */
  unconfirmed: { readonly revision: number; readonly atMs: number }[];
  /** The node's last `busy_addresses` and `connected_addresses`. */
  busy?: ReadonlySet<string>;
  connected?: ReadonlySet<string>;
}

export class EndpointPublisher {
  readonly #options: EndpointPublisherOptions;
  readonly #watchers: RequestStreams<EndpointsUpdate, EndpointsAnswer, Watcher>;
  readonly #drains: EndpointDrains;
  readonly #problems: NodeProblems;
  readonly #attachments: AttachmentRecords;
  readonly #lost: LostAddresses;
  readonly #updates: EndpointUpdates;
  #flush: Timer | undefined;
  #flushedAtMs = Number.NEGATIVE_INFINITY;

  constructor(options: EndpointPublisherOptions) {
    this.#options = options;
    this.#drains = new EndpointDrains({ ...options, onDrained: (task) => this.#onDrained(task) });
    this.#problems = new NodeProblems(options);
    this.#watchers = new RequestStreams({
      clock: options.clock,
      describe: () => 'its agent',
      onClose: ({ nodeId, coalescer }) => {
        coalescer.stop();
        this.#drains.disconnected(nodeId);
      },
    });
    const onRefused = (nodeId: NodeId) => this.#watchers.byNode.get(nodeId)?.coalescer.wake();
    this.#attachments = new AttachmentRecords({ ...options, onRefused });
    this.#lost = new LostAddresses(options.store, options.clock);
    this.#updates = new EndpointUpdates(options.store, this.#attachments, this.#lost);
  }

  /**
   * Starts the publisher on a new leader. The new leader doesn't know which endpoints were already drained, so nodes must connect within `graceMs` and
   * confirm again.
   */
  start(graceMs: number): void {
    for (const task of this.#options.store.list('task')) {
      this.#lost.onTask(task);
      if (isDraining(task) && isEndpoint(this.#options.store, task)) {
        this.#drain(task, graceMs + drainTimeoutMs);
      }
    }
  }

  /** Opens a node's watch, replacing any earlier watch of that node. */
  watch(nodeId: NodeId, sink: Sink<EndpointsUpdate>): DuplexHandle<EndpointsReport> {
    const watcher: Watcher = {
      nodeId,
      sink,
      networks: new Map(),
      services: new Map(),
      dirtyNetworks: 'all',
      dirtyServices: new Set(),
      parts: { lost: '[]', avoidance: '{}' },
      isFirst: true,
      sent: 0,
      confirmed: 0,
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
    const { close } = this.#watchers.open(watcher);
    watcher.coalescer.wake();
    return { report: (report) => this.#onReport(watcher, report), close };
  }

  stop(error: ShoalError): void {
    this.#flush?.cancel();
    this.#drains.stop();
    this.#problems.stop();
    this.#attachments.stop();
    this.#watchers.stop(error);
  }

  programmed(networkId: NetworkId): ProgrammedResponse {
    return this.#updates.programmed(networkId, this.#watchers.byNode);
  }

  /** Sends a diagnostic query to a node's data plane. Rejects with 'not-found', 'timeout' or 'unavailable'. */
  async query(nodeId: NodeId, query: EndpointsQuestion): Promise<EndpointsAnswer> {
    const watcher = this.#watchers.byNode.get(nodeId);
    const node = this.#options.store.get('node', nodeId);
    if (node === undefined) throw new ShoalError('not-found', `node ${nodeId} not found`);
    const failure = (reason: string, code: ErrorCode = 'unavailable') =>
      new ShoalError(code, `can't query node ${nodeName(node)}: ${reason}`);
    if (watcher === undefined) throw failure(whyNotQueryable(node));
    if (this.#watchers.countRequests(watcher) >= maxQueriesPerNode)
      throw failure(`${maxQueriesPerNode} queries are waiting for the node's agent already; try again`);
    const answer = await this.#watchers
      .request(nodeId, (id) => ({ question: { ...query, id: String(id) } }), { timeoutMs: queryTimeoutMs })
      .catch((error: ShoalError) => Promise.reject(failure(`${error.message}; try again`, error.code)));
    if (answer.error) throw failure(answer.error);
    return answer;
  }

  /** Whether the request to stop the task must be delayed, because a node may still send connections to the task. */
  isWithheld(taskId: TaskId): boolean {
    return this.#drains.isWithheld(taskId);
  }

  /** Must be called with each commit before anything about that commit is sent to agents. */
  onCommit(commit: Commit): void {
    if (commit.kind === 'restored') {
      this.#updates.forget();
      this.#lost.invalidate();
      for (const task of this.#options.store.list('task')) this.#lost.onTask(task);
      this.#updates.refreshEntrySettings();
      this.#updates.refreshImpairments();
      for (const watcher of this.#watchers.byNode.values()) {
        watcher.dirtyNetworks = 'all';
        watcher.coalescer.wake();
      }
      return;
    }
    const services = new Set<ServiceId>();
    const networks = new Set<NetworkId>();
    for (const event of commit.events) this.#collectChanges(event, services, networks);
    const hasEntryChanged =
      commit.events.some(({ kind }) => kind === 'cluster' || kind === 'node') &&
      this.#updates.refreshEntrySettings();
    const mayAvoidOthers = commit.events.some(changesImpairments) && this.#updates.refreshImpairments();
    if (services.size + networks.size === 0 && !hasEntryChanged && !mayAvoidOthers) return;
    this.#updates.forget(services);
    for (const watcher of this.#watchers.byNode.values()) {
      for (const id of services) watcher.dirtyServices.add(id);
      if (watcher.dirtyNetworks !== 'all') for (const id of networks) watcher.dirtyNetworks.add(id);
    }
    const now = this.#options.clock.monotonicMs();
    for (const watcher of this.#watchers.byNode.values()) watcher.changedAtMs ??= now;
    // After an idle period, changes are sent as soon as the current turn of the event loop ends.
    this.#flush ??= this.#options.clock.after(now - this.#flushedAtMs < coalesceMs ? coalesceMs : 0, () => {
      this.#flush = undefined;
      this.#flushedAtMs = this.#options.clock.monotonicMs();
      for (const watcher of this.#watchers.byNode.values()) watcher.coalescer.wake();
    });
  }

  #collectChanges(event: StoreEvent, services: Set<ServiceId>, networks: Set<NetworkId>): void {
    const { store } = this.#options;
    switch (event.kind) {
      case 'task': {
        const { op, object: task, previous } = event;
        const concernsLost = this.#lost.onTask(task, op === 'remove');
        if (isUnchangedEndpoint(event) && !concernsLost) return;
        services.add(task.ServiceID);
        const startsDraining = op === 'update' && isDraining(task) && previous && !isDraining(previous);
        if (startsDraining && isEndpoint(store, task)) this.#drain(task);
        return;
      }
      case 'service':
        this.#lost.invalidate();
        services.add(event.object.ID);
        return;
      case 'cluster':
        if (event.object.FeatureVersion !== event.previous?.FeatureVersion)
          for (const { ID } of store.find('service', 'routes', 'true')) services.add(ID);
        if (encryptsTraffic(event.object) === encryptsTraffic(event.previous)) return;
        for (const { ID } of store.list('network')) networks.add(ID);
        for (const { ID } of store.find('service', 'ingress', 'true')) services.add(ID);
        return;
      case 'network':
        networks.add(event.object.ID);
        if (event.object.IsRetired)
          for (const { ID } of store.find('service', 'ingress', 'true')) services.add(ID);
        return;
      case 'node':
        if (changesRouteServers(event, store))
          for (const { ID } of store.find('service', 'routes', 'true')) services.add(ID);
        if (event.op === 'update' && event.previous && hasSamePeerState(event.previous, event.object)) return;
        this.#lost.onNode(event);
        for (const node of [event.object, ...(event.previous ? [event.previous] : [])]) {
          for (const id of networkIdsOf(node)) networks.add(id);
          for (const { NetworkID } of node.ContainerAddresses ?? []) networks.add(NetworkID);
          for (const { ServiceID } of node.Problems ?? []) if (ServiceID) services.add(ServiceID);
        }
        // A node with a proxy is attached to no network, but needs the published services from now on.
        if (isProxy(event.object) && !(event.previous && isProxy(event.previous))) {
          for (const id of relevantNetworks(store, event.object)) networks.add(id);
          // Another proxy may have been alone so far, and its host ports are not encrypted.
          for (const { ID } of store.find('service', 'ingress', 'true')) services.add(ID);
        }
        if (event.op === 'remove' || !mustConfirm(event.object)) this.#drains.nodeDown(event.object.ID);
        // The node's tasks may have become endpoints, or stopped being endpoints.
        for (const task of store.find('task', 'node', event.object.ID)) services.add(task.ServiceID);
        return;
      default:
        return;
    }
  }

  /** Waits for every node that can send connections to the task, including nodes that are currently disconnected. */
  #drain(task: Task, boundMs?: number): void {
    const { store, clock } = this.#options;
    if (isDrainNeedless(store, task)) return;
    const nodes = nodesReaching(store, task).filter(mustConfirm);
    // The grace period doesn't begin again under a new leader.
    const usedMs = Math.max(0, clock.now() - (task.Private.RetiredAt ?? Infinity));
    // An update that lengthens the period is meant for the requests of the tasks that it replaces too.
    const specs = [store.get('revision', task.RevisionID), store.get('service', task.ServiceID)];
    const graceMs = Math.max(...specs.map((one) => (one ? graceMsOf(one.Spec) : 0))) - usedMs;
    const addresses = ingressAddressesOf(store, task);
    this.#drains.begin(task, new Set(nodes.map(({ ID }) => ID)), { addresses, graceMs }, boundMs);
  }

  /** What is still open are endless streams, and requests that have had their grace period. Both would keep a program that waits for them from exiting. */
  #onDrained(task: Task): void {
    const { store, clock, onDrained } = this.#options;
    onDrained(task);
    const addresses = ingressAddressesOf(store, task);
    for (const { nodeId, connected } of this.#watchers.byNode.values()) {
      if (addresses.some((address) => connected?.has(address)))
        clock.after(closingMs, () => this.#watchers.notify(nodeId, { stopping_addresses: addresses }));
    }
  }

  #onReport(watcher: Watcher, report: EndpointsReport): void {
    const key = report.wireguard_public_key ?? '';
    if (key !== (this.#updates.publicKeys.get(watcher.nodeId) ?? '')) this.#onPublicKey(watcher.nodeId, key);
    watcher.confirmed = Number(report.revision || 0);
    watcher.busy = new Set(report.busy_addresses);
    watcher.connected = new Set(report.connected_addresses);
    this.#observeConfirmed(watcher);
    this.#drains.confirmed(watcher.nodeId, watcher.confirmed, watcher.busy);
    if (report.answer) this.#watchers.onResponse(watcher, Number(report.answer.question_id), report.answer);
    if (report.attachments_known) this.#attachments.request(watcher.nodeId, report.attachments ?? []);
    if (report.problems_known) this.#problems.report(watcher.nodeId, report);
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
    for (const watcher of this.#watchers.byNode.values()) {
      if (watcher.dirtyNetworks !== 'all') for (const id of networks) watcher.dirtyNetworks.add(id);
      watcher.coalescer.wake();
    }
  }

  #sendUpdate(watcher: Watcher): Promise<void> | undefined {
    const { store } = this.#options;
    const update = this.#updates.updateFor(watcher);
    const index = store.index;
    if (update !== undefined) watcher.sent = index;
    this.#drains.notified(watcher.nodeId, watcher.sent);
    this.#drains.confirmed(watcher.nodeId, watcher.confirmed, watcher.busy);
    const atMs = watcher.changedAtMs;
    watcher.changedAtMs = undefined;
    if (update === undefined) return undefined;
    const isMeasured = !update.complete && watcher.unconfirmed.length < maxUnconfirmed;
    if (atMs !== undefined && isMeasured) watcher.unconfirmed.push({ revision: index, atMs });
    return watcher.sink.send({
      ...update,
      revision: String(index),
      data_path_port: store.cluster()?.DataPathPort ?? 0,
    });
  }
}

/** Whether the node may send connections to other nodes' tasks, and is able to confirm a drain. */
function mustConfirm(node: ClusterNode): boolean {
  return node.Status.State !== 'down' && hasDataPlane(node);
}

function isUnchangedEndpoint({ op, object, previous }: Extract<StoreEvent, { kind: 'task' }>): boolean {
  return (
    op === 'update' &&
    previous !== undefined &&
    (previous.Status.State === 'running') === (object.Status.State === 'running') &&
    isTerminal(previous.Status.State) === isTerminal(object.Status.State) &&
    isDraining(previous) === isDraining(object) &&
    previous.Status.PortsChangedAt === object.Status.PortsChangedAt &&
    previous.Status.PortStatus === object.Status.PortStatus &&
    previous.NodeID === object.NodeID &&
    previous.NetworksAttachments === object.NetworksAttachments
  );
}

function hasSamePeerState(before: ClusterNode, after: ClusterNode): boolean {
  return (
    before.Attachments === after.Attachments &&
    before.Problems === after.Problems &&
    before.HostNetworks === after.HostNetworks &&
    before.ContainerAttachments === after.ContainerAttachments &&
    before.ContainerAddresses === after.ContainerAddresses &&
    before.Status.Addr === after.Status.Addr &&
    (before.Status.State === 'down') === (after.Status.State === 'down') &&
    before.Status.IsHostUp === after.Status.IsHostUp &&
    before.Description.Hostname === after.Description.Hostname &&
    before.Description.Engine.Labels[dataPathLabel] === after.Description.Engine.Labels[dataPathLabel] &&
    returnsReplies(before) === returnsReplies(after) &&
    dataPlaneOf(before).kind === dataPlaneOf(after).kind
  );
}
