/**
 * The dispatcher is the leader's side of the agents' sessions.
 *
 * In: agents' registrations, heartbeats and task reports; commits of the store. Out: proposals that set the status of nodes and tasks; messages that
 * give each agent its node object, the managers and its assignments. The dispatcher runs only on the leader and does not decide where tasks run. It does
 * not depend on a transport: dispatcher-service.ts binds it to gRPC, and the simulator calls it directly.
 */

import type { AssignmentsMessage__Output as WireAssignments } from '../../proto/generated/docker/swarmkit/v1/AssignmentsMessage.ts';
import type { HeartbeatResponse__Output as WireHeartbeat } from '../../proto/generated/docker/swarmkit/v1/HeartbeatResponse.ts';
import type { SessionMessage__Output as WireSession } from '../../proto/generated/docker/swarmkit/v1/SessionMessage.ts';
import type { SessionRequest__Output as WireSessionRequest } from '../../proto/generated/docker/swarmkit/v1/SessionRequest.ts';
import type { EndpointsReport } from '../../proto/generated/shoal/v1/EndpointsReport.ts';
import type { EndpointsUpdate } from '../../proto/generated/shoal/v1/EndpointsUpdate.ts';
import { type Id, type NodeId, newId, type TaskId } from '../../proto/objects/ids.ts';
import { runsShoald } from '../../proto/objects/node.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import type { DuplexHandle, Sink, StreamHandle } from '../../proto/rpc/grpc-stream.ts';
import { asShoalError, isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { LoopTime } from '../../proto/runtime/loop-time.ts';
import { type Clock, delay, type Log, type Random } from '../../proto/runtime/runtime.ts';
import type { ComponentOptions, WatchedView } from '../model/component-options.ts';
import { isPinnedEndpoint } from '../model/pinned-tasks.ts';
import type { Commit, StoreEvent } from '../model/store-event.ts';
import { timeoutFactorOf } from '../model/timeout-factor.ts';
import { AssignmentStream } from './assignment-stream.ts';
import { concernsAgent } from './assignments.ts';
import { Coalescer } from './coalescer.ts';
import type { Agent, Connection } from './connection.ts';
import { EndpointPublisher } from './endpoints/endpoint-publisher.ts';
import type { Probed } from './liveness/host-probe.ts';
import { KeepaliveMonitor } from './liveness/keepalive-monitor.ts';
import { SessionClaims } from './liveness/session-claims.ts';
import {
  awaitNodesMs,
  basePeriodMsOf,
  downAfterMs,
  heartbeatPeriodMs,
  type Missed,
  SessionTable,
  timeoutReason,
} from './liveness/session-heartbeats.ts';
import { SlowDaemons } from './liveness/slow-daemons.ts';
import { wireDuration } from './messages/container-spec.ts';
import { isShoalAgent, requireSupportedAgent, sessionMessage } from './messages/node-messages.ts';
import { Registrar } from './registrar.ts';
import { SendQueue } from './send-queue.ts';
import { nodeNotFound, notLeader, stockManager } from './session-errors.ts';
import { changeForReport, type Report, StatusBatch } from './status-batch.ts';

const nanosPerMillisecond = 1_000_000;
/**
 * The minimum time that a stock Docker Engine gets to find a new leader. The engine retries with growing intervals of up to 8 s,
 * and waits 5 s for a manager that does not respond. SwarmKit's managers allow the same time.
 */
const stockReturnMs = 15_000;
const retryDownMs = 1_000;
/** A host answers within one round trip. The wait for a dead host delays the replacement of its tasks, so it is short. */
const lastProbeMs = 300;

export interface DispatcherOptions extends ComponentOptions<WatchedView> {
  readonly random: Random;
  /** Receives the delay between a network change and a node's report that it has programmed the change. */
  readonly observeConvergence?: ((tookMs: number) => void) | undefined;
  /** Whether agents are waiting for this manager to accept their connections. */
  readonly isBehind?: (() => boolean) | undefined;
  readonly isHostUp?: ((nodeId: NodeId, probed?: Probed) => Promise<boolean>) | undefined;
}

export interface SessionHandle extends StreamHandle {
  readonly sessionId: string;
}

export class Dispatcher {
  readonly #store: DispatcherOptions['store'];
  readonly #clock: Clock;
  readonly #random: Random;
  readonly #log: Log;
  readonly #isHostUp: DispatcherOptions['isHostUp'];
  readonly #batch: StatusBatch;
  readonly #loopTime: LoopTime;
  readonly #table: SessionTable;
  readonly keepalives: KeepaliveMonitor;
  readonly #sendQueue: SendQueue;
  readonly #connections = new Map<NodeId, Connection>();
  /** Tracks what each node's data plane has received, has programmed, and has failed to program. */
  readonly endpoints: EndpointPublisher;
  readonly #registrar: Registrar;
  #registering = 0;
  #unsubscribe: (() => void) | undefined;

  constructor(options: DispatcherOptions) {
    this.#store = options.store;
    this.#clock = options.clock;
    this.#random = options.random;
    this.#log = options.log;
    this.#isHostUp = options.isHostUp;
    this.#batch = new StatusBatch(options.propose);
    this.#registrar = new Registrar(this.#batch, options.clock, options.log);
    this.endpoints = new EndpointPublisher({
      ...options,
      onDrained: (task) => this.#wakeTask(task.NodeID, task.ID),
      commit: (change) => this.#batch.add(change),
    });
    this.#loopTime = new LoopTime(options.clock, options.isBehind);
    this.#table = new SessionTable(
      options.clock,
      this.#loopTime,
      (missed) => this.#onMissed(missed),
      this.#slowDaemons(options),
    );
    this.keepalives = new KeepaliveMonitor({
      ...options,
      time: this.#loopTime,
      onMissed: (missed) => this.#table.expire(missed),
    });
    this.#sendQueue = new SendQueue(options.clock);
  }

  /** Starts the dispatcher on a new leader. Nodes that were ready get a grace period to connect, which is longer after a restore. */
  start(): void {
    if (this.#unsubscribe !== undefined) return;
    const graceMs = Math.max(downAfterMs(this.#periodMs()), awaitNodesMs(this.#store, this.#clock.now()));
    this.#unsubscribe = this.#store.onCommit((commit) => this.#onCommit(commit));
    this.endpoints.start(graceMs);
    this.#loopTime.start();
    for (const node of this.#store.list('node')) {
      // Restarting nodes are handled by node-restarts.ts.
      if (node.Status.RestartingUntil !== undefined) continue;
      if (node.Status.State === 'ready' || node.Status.State === 'disconnected') {
        this.#table.expect(node.ID, !runsShoald(node) ? Math.max(graceMs, stockReturnMs) : graceMs);
      }
    }
  }

  /** Ends every stream, with the new leader's address when it is known. */
  stop(leaderAddress?: string): void {
    this.#unsubscribe?.();
    this.#unsubscribe = undefined;
    this.#table.clear();
    this.keepalives.stop();
    this.#sendQueue.clear();
    this.#loopTime.stop();
    this.endpoints.stop(notLeader(leaderAddress));
    for (const connection of [...this.#connections.values()]) this.#end(connection, notLeader(leaderAddress));
  }

  /** The number of session registrations that are being stored. */
  get registrations(): number {
    return this.#registering;
  }

  get timeoutFactor(): number {
    return timeoutFactorOf(this.#store);
  }

  get sessionCount(): number {
    return this.#connections.size;
  }

  /**
   * Registers an agent: stores its description, sets its node to ready, and sends it a session message. A new message is sent whenever the node, the
   * managers or the keys change. Rejects with `not-found` when the node is no longer in the cluster, and with `failed-precondition` for a daemon
   * that is too old or a stock engine with a manager's certificate. Another host can't take over an open session: see session-claims.ts.
   */
  async session(agent: Agent, request: WireSessionRequest, sink: Sink<WireSession>): Promise<SessionHandle> {
    this.#requireStarted();
    const node = this.#requireNode(agent.nodeId);
    if (agent.role === 'manager' && !isShoalAgent(request.description)) throw stockManager(agent.nodeId);
    requireSupportedAgent(request.description);
    const previous = this.#connections.get(agent.nodeId);
    this.#registrar.refuseSecondHost(node, agent, previous);
    if (previous) this.#end(previous, new ShoalError('conflict', 'the node opened a newer session'));

    const connection = this.#connect(agent, sink);
    this.#table.register(agent.nodeId, connection.sessionId);
    this.#registering += 1;
    try {
      await this.#registrar.storeReady(node, agent, request);
    } catch (error) {
      if (this.#isCurrent(connection)) {
        // Storing the description failed. The node keeps its state, and gets as long to reconnect as after a leader change.
        this.#connections.delete(agent.nodeId);
        this.#table.forget(agent.nodeId);
        if (node.Status.State === 'ready') this.#table.expect(agent.nodeId, downAfterMs(this.#periodMs()));
      }
      throw error;
    } finally {
      this.#registering -= 1;
    }
    if (!this.#isCurrent(connection)) {
      throw new ShoalError('unavailable', 'the session ended while it was being registered: try again');
    }
    this.#log.info({ node: agent.nodeId, address: agent.address }, 'node registered');
    this.#table.beat(agent.nodeId, this.#periodMs());
    connection.coalescer.wake();
    return {
      sessionId: connection.sessionId,
      close: () => {
        connection.hasLeft = true;
        connection.coalescer.stop();
      },
    };
  }

  /** Records a heartbeat. Returns the time until the next one. Throws when the session is not the current one. */
  heartbeat(nodeId: NodeId, sessionId: string): WireHeartbeat {
    this.#requireSession(nodeId, sessionId).claims.onHeartbeat();
    const periodMs = this.#periodMs();
    this.#table.beat(nodeId, periodMs);
    return { period: wireDuration(periodMs * nanosPerMillisecond) };
  }

  /**
   * Stores the node's task reports. Resolves when they are committed. Throws when the session is not the current one.
   */
  async updateTaskStatus(nodeId: NodeId, sessionId: string, reports: readonly Report[]): Promise<void> {
    this.#requireSession(nodeId, sessionId);
    const now = this.#clock.now();
    const changes = reports.flatMap((report) => changeForReport(this.#store, nodeId, report, now) ?? []);
    await Promise.all(changes.map((change) => this.#batch.add(change)));
  }

  /**
   * Opens the node's assignment stream, which replaces an earlier one. Throws when the session is not the current
   * one.
   */
  assignments(nodeId: NodeId, sessionId: string, sink: Sink<WireAssignments>): StreamHandle {
    const connection = this.#requireSession(nodeId, sessionId);
    connection.assignments?.stop(new ShoalError('conflict', 'the node opened a newer assignment stream'));
    const stream = new AssignmentStream({
      store: this.#store,
      nodeId,
      sink,
      queue: this.#sendQueue,
      isWithheld: (id) => this.endpoints.isWithheld(id),
      onError: (error) => this.#onStreamError(nodeId, sink, error),
    });
    connection.assignments = stream;
    stream.start();
    return {
      close: () => {
        stream.stop();
        if (connection.assignments === stream) connection.assignments = undefined;
      },
    };
  }

  /**
   * Sends the node's data plane its desired state, and receives its reports. Throws while this manager is not the
   * leader.
   */
  watchEndpoints(nodeId: NodeId, sink: Sink<EndpointsUpdate>): DuplexHandle<EndpointsReport> {
    this.#requireStarted();
    this.#requireNode(nodeId);
    return this.endpoints.watch(nodeId, sink);
  }

  /**
   * Ends the session of an agent that is about to stop, so that missed heartbeats are ignored. `announce` stores the reason. Throws when the session is
   * not the node's current session.
   */
  async leave(nodeId: NodeId, sessionId: string, announce: () => Promise<unknown>): Promise<void> {
    const connection = this.#requireSession(nodeId, sessionId);
    connection.hasLeft = true;
    try {
      await announce();
    } catch (error) {
      connection.hasLeft = false;
      throw error;
    }
    if (!this.#isCurrent(connection)) return;
    this.#connections.delete(nodeId);
    this.#table.forget(nodeId);
  }

  #connect({ nodeId, address }: Agent, sink: Sink<WireSession>): Connection {
    const connection: Connection = {
      nodeId,
      sessionId: newId<Id<'session'>>(this.#random),
      sink,
      claims: new SessionClaims(address),
      hasLeft: false,
      isStale: false,
      coalescer: new Coalescer(
        () => {
          connection.isStale = false;
          return sink.send(sessionMessage(this.#store, this.#requireNode(nodeId), connection.sessionId));
        },
        (error) => this.#onStreamError(nodeId, sink, error),
      ),
    };
    this.#connections.set(nodeId, connection);
    return connection;
  }

  #periodMs(): number {
    return heartbeatPeriodMs(
      this.#store.count('node'),
      basePeriodMsOf(this.#store),
      this.#loopTime.latenessMs,
    );
  }

  // -------------------------------------------------------------- lost nodes

  #slowDaemons({ isHostUp }: DispatcherOptions): SlowDaemons | undefined {
    if (isHostUp === undefined) return undefined;
    return new SlowDaemons({
      time: this.#loopTime,
      hasDisconnected: (nodeId) => this.#connections.get(nodeId)?.hasLeft === true,
      // For a manager without a session, such as a slow former leader, check whether its port still accepts connections.
      probe: async (nodeId) => {
        if (this.#connections.has(nodeId)) return isHostUp(nodeId);
        return this.#store.get('node', nodeId)?.ManagerStatus !== undefined && isHostUp(nodeId, 'daemon');
      },
    });
  }

  #onMissed(missed: Missed): void {
    const connection = this.#connections.get(missed.nodeId);
    const reason = timeoutReason(missed, connection?.hasLeft === true);
    this.#log.warn({ node: missed.nodeId, reason }, 'node is down');
    if (connection) this.#end(connection, new ShoalError('timeout', reason));
    this.markDown(missed.nodeId, reason);
  }

  /** Marks the node as down. Does nothing when it has a session. */
  markDown(nodeId: NodeId, reason: string): void {
    const store = this.#store;
    const hasPinnedTask = store.find('task', 'node', nodeId).some((task) => isPinnedEndpoint(store, task));
    if (this.#isHostUp && hasPinnedTask) {
      // The task would be replaced before down-hosts.ts has probed its host.
      const silence = delay(this.#clock, lastProbeMs).then(() => false);
      void Promise.race([this.#isHostUp(nodeId), silence]).then((isHostUp) =>
        this.#recordDown(nodeId, { Message: reason, ...(isHostUp && { IsHostUp: isHostUp }) }),
      );
    } else this.#recordDown(nodeId, { Message: reason });
  }

  #recordDown(nodeId: NodeId, details: { Message: string; IsHostUp?: true }): void {
    if (this.#unsubscribe === undefined || this.#table.isRegistered(nodeId)) return;
    const node = this.#store.get('node', nodeId);
    if (node === undefined || node.Status.State === 'down') return;
    const fields = { Status: { State: 'down', ...details, Addr: node.Status.Addr } as const };
    this.#batch.add({ op: 'merge', kind: 'node', id: nodeId, fields }).catch((error: unknown) => {
      this.#log.warn(
        { node: nodeId, error: messageOf(error) },
        "can't record that the node is down; trying again",
      );
      this.#clock.after(retryDownMs, () => this.markDown(nodeId, details.Message));
    });
  }

  /** Marks a node as ready again when its agent reconnected while the node was being marked as down. */
  #restoreReady(connection: Connection, node: ClusterNode): void {
    const fields = { Status: { State: 'ready', Addr: node.Status.Addr } as const };
    this.#batch.add({ op: 'merge', kind: 'node', id: node.ID, fields }).catch((error: unknown) => {
      this.#end(connection, isShoalError(error) ? error : new ShoalError('unavailable', messageOf(error)));
    });
  }

  // -------------------------------------------------------------- store events

  #onCommit(commit: Commit): void {
    // This call must come first, because assignments may have to wait for endpoints to drain.
    this.endpoints.onCommit(commit);
    if (commit.kind === 'restored') {
      for (const connection of this.#connections.values()) {
        this.#wakeSession(connection);
        connection.assignments?.onChange('all');
      }
      return;
    }
    let isForAll = false;
    for (const event of commit.events) {
      if (event.kind === 'task') this.#onTask(event);
      else if (event.kind === 'node') isForAll = this.#onNode(event) || isForAll;
      else if (event.kind === 'cluster') {
        const { HeartbeatPeriod } = event.object.Spec.Dispatcher;
        if (event.previous?.Spec.Dispatcher.HeartbeatPeriod !== HeartbeatPeriod) {
          this.#table.changePeriod(this.#periodMs());
        }
        if (event.previous?.Private.AwaitNodesUntilMs !== event.object.Private.AwaitNodesUntilMs) {
          this.#table.awaitExpected(awaitNodesMs(this.#store, this.#clock.now()));
        }
        isForAll ||=
          event.previous?.TLSInfo !== event.object.TLSInfo ||
          event.previous?.Private.NetworkKeys !== event.object.Private.NetworkKeys;
      }
    }
    if (isForAll) for (const connection of this.#connections.values()) this.#wakeSession(connection);
  }

  #onTask(event: Extract<StoreEvent, { kind: 'task' }>): void {
    if (event.op === 'update' && event.previous && !concernsAgent(event.previous, event.object)) return;
    for (const nodeId of new Set([event.object.NodeID, event.previous?.NodeID])) {
      this.#wakeTask(nodeId, event.object.ID);
    }
  }

  #wakeTask(nodeId: NodeId | undefined, taskId: TaskId): void {
    if (nodeId !== undefined) this.#connections.get(nodeId)?.assignments?.onChange(taskId);
  }

  /** Returns whether the list of managers changed. All agents must then receive the new list. */
  #onNode(event: Extract<StoreEvent, { kind: 'node' }>): boolean {
    const { object: node, previous } = event;
    const connection = this.#connections.get(node.ID);
    if (event.op === 'remove') {
      this.#table.forget(node.ID);
      if (connection) this.#end(connection, nodeNotFound(node.ID));
      return node.ManagerStatus !== undefined;
    }
    const becameUnavailable = node.Status.State !== 'ready' && previous?.Status.State !== node.Status.State;
    const isConnected = connection?.hasLeft === false && this.#table.isRegistered(node.ID);
    if (becameUnavailable && isConnected) this.#restoreReady(connection, node);
    const isUnchanged =
      previous?.Spec === node.Spec &&
      previous.Private === node.Private &&
      previous.Attachments === node.Attachments;
    if (connection && !isUnchanged) {
      this.#wakeSession(connection);
    }
    return previous?.ManagerStatus?.Addr !== node.ManagerStatus?.Addr;
  }

  /** The message is created after the current turn of the event loop, so that entries applied together share one message. */
  #wakeSession(connection: Connection): void {
    if (connection.isStale) return;
    connection.isStale = true;
    void Promise.resolve().then(() => {
      if (connection.isStale && this.#isCurrent(connection)) connection.coalescer.wake();
    });
  }

  // -------------------------------------------------------------- sessions

  #isCurrent(connection: Connection): boolean {
    return this.#unsubscribe !== undefined && this.#connections.get(connection.nodeId) === connection;
  }

  #end(connection: Connection, error: ShoalError): void {
    if (this.#connections.get(connection.nodeId) === connection) this.#connections.delete(connection.nodeId);
    connection.coalescer.stop();
    connection.assignments?.stop(error);
    if (!connection.hasLeft) connection.sink.end(error);
  }

  #onStreamError(nodeId: NodeId, sink: Sink<never>, error: unknown): void {
    if (!isShoalError(error, 'not-found')) {
      this.#log.error({ node: nodeId, error: messageOf(error) }, "can't send to the agent");
    }
    sink.end(asShoalError(error));
  }

  #requireStarted(): void {
    if (this.#unsubscribe === undefined) throw notLeader(undefined);
  }

  #requireNode(nodeId: NodeId): ClusterNode {
    const node = this.#store.get('node', nodeId);
    if (node === undefined) throw nodeNotFound(nodeId);
    return node;
  }

  #requireSession(nodeId: NodeId, sessionId: string): Connection {
    this.#requireStarted();
    const connection = this.#connections.get(nodeId);
    if (connection === undefined) {
      throw new ShoalError('not-found', `node ${nodeId} is not registered: open a session first`);
    }
    if (!this.#table.isCurrent(nodeId, sessionId)) {
      throw new ShoalError('invalid-argument', 'this is not the current session of the node: open a new one');
    }
    return connection;
  }
}
