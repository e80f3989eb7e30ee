/**
 * The leader's side of shoal.v1.Routes/Watch. In: nodes' watches and reports, commits of the store. Out: certificates,
 * challenges and settings for the nodes that serve routes, and what those report, stored with each node.
 */
import type { RoutesReport } from '../../proto/generated/shoal/v1/RoutesReport.ts';
import type { RoutesUpdate } from '../../proto/generated/shoal/v1/RoutesUpdate.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import type { DuplexHandle, Sink } from '../../proto/rpc/grpc-stream.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, delay, type Log, type Timer } from '../../proto/runtime/runtime.ts';
import type { Propose } from '../model/change.ts';
import { chosenRouteServers, isRouteServer } from '../model/routes/route-servers.ts';
import type { Commit } from '../model/store-event.ts';
import type { View } from '../model/view.ts';
import {
  changesServedState,
  type ServedState,
  servedStateOf,
  servesNothing,
  updateFor,
} from './served-state.ts';
import { serverStatusChange } from './server-status.ts';

/** Changes within this time share one update. */
const coalesceMs = 10;
/** The minimum interval between changes of one node's status, because each is a log entry. */
const statusGapMs = 1_000;

export interface RoutePublisherOptions {
  readonly store: View;
  readonly propose: Propose;
  readonly clock: Clock;
  readonly log: Log;
}

/** The nodes that are up and are to serve routes. */
export interface RouteProgress {
  /** They answer the challenge. */
  readonly ready: readonly ClusterNode[];
  /** They have not confirmed it yet. */
  readonly waiting: readonly ClusterNode[];
  /** They have reported that they can't serve. */
  readonly failed: readonly ClusterNode[];
}

interface Watcher {
  readonly nodeId: NodeId;
  readonly sink: Sink<RoutesUpdate>;
  /** Undefined before the first update. */
  sent?: ServedState;
  revision: number;
  /** The challenges that it was sent, each with the revision that first had it. */
  tokens: ReadonlyMap<string, number>;
  /** One update at a time, so that nothing piles up for a node that doesn't read. */
  isSending: boolean;
  report?: RoutesReport;
  isStoring: boolean;
}

export class RoutePublisher {
  readonly #options: RoutePublisherOptions;
  readonly #watchers = new Map<NodeId, Watcher>();
  /** The same for all nodes that serve. */
  #state = servesNothing;
  #isStale = true;
  #flush: Timer | undefined;

  constructor(options: RoutePublisherOptions) {
    this.#options = options;
  }

  /** Opens a node's watch, which replaces an earlier one. */
  watch(nodeId: NodeId, sink: Sink<RoutesUpdate>): DuplexHandle<RoutesReport> {
    this.#watchers.get(nodeId)?.sink.end(new ShoalError('conflict', 'the node opened a newer watch'));
    const watcher: Watcher = {
      nodeId,
      sink,
      revision: 0,
      tokens: new Map(),
      isSending: false,
      isStoring: false,
    };
    this.#watchers.set(nodeId, watcher);
    void this.#send(watcher);
    return {
      report: (report) => {
        watcher.report = report;
        void this.#storeStatus(watcher);
      },
      close: () => {
        if (this.#isOpen(watcher)) this.#watchers.delete(nodeId);
      },
    };
  }

  onCommit(commit: Commit): void {
    if (this.#isStale && this.#watchers.size === 0) return;
    if (
      commit.kind === 'changed' &&
      !commit.events.some((event) => changesServedState(event, this.#options.store))
    )
      return;
    this.#isStale = true;
    this.#flush ??= this.#options.clock.after(coalesceMs, () => {
      this.#flush = undefined;
      for (const watcher of this.#watchers.values()) void this.#send(watcher);
    });
  }

  stop(): void {
    this.#flush?.cancel();
    const watchers = [...this.#watchers.values()];
    this.#watchers.clear();
    for (const { sink } of watchers)
      sink.end(new ShoalError('not-leader', 'this manager is no longer the leader'));
  }

  /** Which nodes answer the challenge with this token. */
  progress(token: string): RouteProgress {
    const { store } = this.#options;
    const progress = {
      ready: [] as ClusterNode[],
      waiting: [] as ClusterNode[],
      failed: [] as ClusterNode[],
    };
    for (const node of chosenRouteServers(store)) {
      if (node.Status.State === 'down' || !isRouteServer(store, node)) continue;
      const { report, tokens } = this.#watchers.get(node.ID) ?? {};
      const since = tokens?.get(token);
      if (report?.is_known && !report.is_serving) progress.failed.push(node);
      else if (since !== undefined && Number(report?.revision || 0) >= since) progress.ready.push(node);
      else progress.waiting.push(node);
    }
    return progress;
  }

  #isOpen(watcher: Watcher): boolean {
    return this.#watchers.get(watcher.nodeId) === watcher;
  }

  #stateFor(nodeId: NodeId): ServedState {
    const { store } = this.#options;
    const node = store.get('node', nodeId);
    if (node === undefined || !isRouteServer(store, node)) return servesNothing;
    if (this.#isStale) this.#state = servedStateOf(store, this.#state);
    this.#isStale = false;
    return this.#state;
  }

  async #send(watcher: Watcher): Promise<void> {
    if (watcher.isSending) return;
    watcher.isSending = true;
    while (this.#isOpen(watcher)) {
      const state = this.#stateFor(watcher.nodeId);
      const update = updateFor(watcher.sent, state);
      watcher.sent = state;
      if (update === undefined) break;
      const revision = ++watcher.revision;
      const { tokens } = watcher;
      watcher.tokens = new Map(state.challenges.map(({ token }) => [token, tokens.get(token) ?? revision]));
      await watcher.sink.send({ ...update, revision: String(revision) });
    }
    watcher.isSending = false;
  }

  async #storeStatus(watcher: Watcher): Promise<void> {
    if (watcher.isStoring) return;
    const { store, propose, clock, log } = this.#options;
    watcher.isStoring = true;
    while (this.#isOpen(watcher)) {
      const change = serverStatusChange(store, watcher.nodeId, watcher.report ?? {}, clock.now());
      if (change === undefined) break;
      await propose([change]).catch((error: unknown) =>
        log.warn(
          { node: watcher.nodeId, error: messageOf(error) },
          "can't store how a node serves routes; trying again",
        ),
      );
      await delay(clock, statusGapMs);
    }
    watcher.isStoring = false;
  }
}
