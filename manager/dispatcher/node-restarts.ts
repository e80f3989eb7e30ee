/**
 * Tracks nodes whose daemon is restarting. Their containers keep running, so their tasks are kept for the cluster's grace period, or until the host
 * stops responding. In: agents' announcements, commits, probes of hosts. Out: nodes marked as `disconnected` or down. The state `disconnected` lets the
 * next leader continue the wait. This module runs only on the leader.
 */
import type { NodeId } from '../../proto/objects/ids.ts';

import type { ClusterNode } from '../../proto/objects/objects.ts';
import { restartGraceMsOf } from '../../proto/options/cluster-settings.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import { delay, type Timer } from '../../proto/runtime/runtime.ts';
import type { ComponentOptions, WatchedView } from '../model/component-options.ts';
import type { Dispatcher } from './dispatcher.ts';
import { type ProbeHost, probeTargetOf } from './liveness/host-probe.ts';
import { type HostSigns, isHostLost, noSigns, probeTimeoutMs, withProbe } from './liveness/host-signs.ts';

/** The minimum time that a restarted daemon gets to find a new leader, even when its grace period is over. */
const newLeaderGraceMs = 5_000;

export interface NodeRestartsOptions extends ComponentOptions<WatchedView> {
  readonly dispatcher: Pick<Dispatcher, 'leave' | 'markDown'>;
  /** This manager's own node. */
  readonly selfNodeId: string;
  /** When absent, hosts are not probed, and every restart has the full grace period. */
  readonly probeHost?: ProbeHost | undefined;
}

interface Restart {
  readonly until: string;
  readonly graceEnd: Timer;
}

export class NodeRestarts {
  readonly #options: NodeRestartsOptions;
  readonly #restarting = new Map<NodeId, Restart>();
  #unsubscribe: () => void = () => {};

  constructor(options: NodeRestartsOptions) {
    this.#options = options;
  }

  start(): void {
    const { store } = this.#options;
    this.#unsubscribe = store.onCommit((commit) => {
      if (commit.kind !== 'changed') return;
      for (const event of commit.events) {
        if (event.kind !== 'node') continue;
        if (event.op === 'remove') this.#forget(event.object.ID);
        else this.#update(event.object, 0);
      }
    });
    for (const node of store.list('node')) this.#update(node, newLeaderGraceMs);
  }

  stop(): void {
    this.#unsubscribe();
    for (const nodeId of [...this.#restarting.keys()]) this.#forget(nodeId);
  }

  /**
   * Records that the session's daemon is about to stop. `hostStops` means that the host stops too, and `leaves` means that the node leaves the cluster.
   * Either flag ends the node's tasks. Resolves with the grace period in ms after the commit. Throws when the session is not current.
   */
  async announce(nodeId: NodeId, sessionId: string, hostStops: boolean, leaves = false): Promise<number> {
    const { store, propose, dispatcher, clock, log } = this.#options;
    const graceMs = hostStops ? 0 : restartGraceMsOf(store.cluster()?.Spec);
    if (!hostStops && graceMs === 0) return 0;
    await dispatcher.leave(nodeId, sessionId, () => {
      const Addr = store.get('node', nodeId)?.Status.Addr ?? '';
      const Status = hostStops ? stoppedStatus(Addr, leaves) : restartingStatus(Addr, clock.now() + graceMs);
      return propose([{ op: 'merge', kind: 'node', id: nodeId, fields: { Status } }]);
    });
    const event = hostStops ? 'the node’s host is shutting down' : 'the node’s daemon is restarting';
    log.info({ node: nodeId, graceMs }, leaves ? 'the node is leaving the swarm' : event);
    return graceMs;
  }

  /** Starts or stops waiting for a node, according to its status. */
  #update(node: ClusterNode, minimumMs: number): void {
    const { clock, store, selfNodeId, log } = this.#options;
    const until = node.Status.RestartingUntil;
    if (this.#restarting.get(node.ID)?.until === until) return;
    this.#forget(node.ID);
    if (until === undefined) return;
    // Cap the remaining time, because the leader that wrote the deadline may have had a different clock.
    const remainingMs = Math.min(Date.parse(until) - clock.now(), restartGraceMsOf(store.cluster()?.Spec));
    const graceEnd = clock.after(Math.max(remainingMs, minimumMs), () => {
      this.#markLost(node.ID, `its daemon announced a restart and did not come back by ${until}`);
    });
    const restart = { until, graceEnd };
    this.#restarting.set(node.ID, restart);
    if (node.ID === selfNodeId) return;
    this.#watchHost(node, restart).catch((error: unknown) => {
      log.warn({ node: node.ID, error: messageOf(error) }, 'the host of a restarting daemon can’t be probed');
    });
  }

  async #watchHost(node: ClusterNode, restart: Restart): Promise<void> {
    const { clock, probeHost, store, selfNodeId } = this.#options;
    const { host, port } = probeTargetOf(store, node.ID, selfNodeId);
    if (probeHost === undefined || host === '') return;
    let signs: HostSigns = noSigns;
    while (this.#restarting.get(node.ID) === restart) {
      const startedMs = clock.monotonicMs();
      signs = withProbe(signs, await probeHost(host, port, probeTimeoutMs));
      if (this.#restarting.get(node.ID) !== restart) return;
      if (isHostLost(signs))
        return this.#markLost(node.ID, 'its daemon was stopped, and its host no longer answers');
      await delay(clock, Math.max(0, startedMs + probeTimeoutMs - clock.monotonicMs()));
    }
  }

  #markLost(nodeId: NodeId, reason: string): void {
    this.#forget(nodeId);
    this.#options.log.warn({ node: nodeId, reason }, 'node is down');
    this.#options.dispatcher.markDown(nodeId, reason);
  }

  #forget(nodeId: NodeId): void {
    this.#restarting.get(nodeId)?.graceEnd.cancel();
    this.#restarting.delete(nodeId);
  }
}

function stoppedStatus(Addr: string, leaves: boolean): ClusterNode['Status'] {
  return leaves
    ? { State: 'down', Message: 'it has left the swarm', Addr, HasLeft: true }
    : { State: 'down', Message: 'its host was shut down', Addr, HasShutDown: true };
}

function restartingStatus(Addr: string, untilMs: number): ClusterNode['Status'] {
  const RestartingUntil = new Date(untilMs).toISOString();
  const Message = `its daemon is restarting; its tasks stay until ${RestartingUntil} unless its host is lost`;
  return { State: 'disconnected', Message, Addr, RestartingUntil };
}
