/**
 * The leader's side of shoal.v1.Routes/Watch. In: nodes' watches and reports, commits of the store. Out: certificates, challenges
 * and settings for the nodes that serve routes. Each node's report is stored in its node object.
 */
import type { RoutesReport } from '../../proto/generated/shoal/v1/RoutesReport.ts';
import type { RoutesUpdate } from '../../proto/generated/shoal/v1/RoutesUpdate.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import type { ClusterNode } from '../../proto/objects/objects.ts';
import type { DuplexHandle, Sink } from '../../proto/rpc/grpc-stream.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { delay, type Timer } from '../../proto/runtime/runtime.ts';
import type { ComponentOptions } from '../model/component-options.ts';
import { chosenRouteServers, isRouteServer } from '../model/routes/route-servers.ts';
import type { Commit } from '../model/store-event.ts';
import { type NodeStream, NodeStreams } from '../node-streams/node-streams.ts';
import {
  buildServedState,
  changesServedState,
  type ServedState,
  servesNothing,
  updateFor,
} from './served-state.ts';
import { serverStatusChange } from './server-status.ts';

/** Changes within this interval are sent in one update. */
const coalesceMs = 10;
/** The minimum interval between updates of a node's status, because each update is a log entry. */
const statusGapMs = 1_000;

/** The nodes that are up and chosen to serve routes, grouped by their progress with a challenge. */
export interface RouteProgress {
  /** Nodes that respond to the challenge. */
  readonly ready: ClusterNode[];
  /** Nodes that have not confirmed the challenge yet. */
  readonly waiting: ClusterNode[];
  /** Nodes that have reported that they can't serve routes. */
  readonly failed: ClusterNode[];
}

interface Watcher extends NodeStream<RoutesUpdate> {
  /** The state that was last sent to the node; undefined before the first update. */
  sent?: ServedState;
  revision: number;
  /** The challenge tokens that were sent to the node, each with the first revision that included it. */
  tokens: ReadonlyMap<string, number>;
  /** Only one update is sent at a time, so that updates don't pile up for a node that doesn't read them. */
  isSending: boolean;
  report?: RoutesReport;
  isStoring: boolean;
}

export class RoutePublisher {
  readonly #options: ComponentOptions;
  readonly #watchers = new NodeStreams<RoutesUpdate, Watcher>();
  /** All nodes that serve routes receive this same state. */
  #state = servesNothing;
  #isStale = true;
  #flush: Timer | undefined;

  constructor(options: ComponentOptions) {
    this.#options = options;
  }

  /** Opens a node's watch, which replaces an earlier one. */
  watch(nodeId: NodeId, sink: Sink<RoutesUpdate>): DuplexHandle<RoutesReport> {
    const watcher: Watcher = {
      nodeId,
      sink,
      revision: 0,
      tokens: new Map(),
      isSending: false,
      isStoring: false,
    };
    const { close } = this.#watchers.open(watcher);
    void this.#send(watcher);
    return {
      report: (report) => {
        watcher.report = report;
        void this.#storeStatus(watcher);
      },
      close,
    };
  }

  onCommit(commit: Commit): void {
    if (this.#isStale && this.#watchers.byNode.size === 0) return;
    if (
      commit.kind === 'changed' &&
      !commit.events.some((event) => changesServedState(event, this.#options.store))
    )
      return;
    this.#isStale = true;
    this.#flush ??= this.#options.clock.after(coalesceMs, () => {
      this.#flush = undefined;
      for (const watcher of this.#watchers.byNode.values()) void this.#send(watcher);
    });
  }

  stop(): void {
    this.#flush?.cancel();
    this.#watchers.stop(new ShoalError('not-leader', 'this manager is no longer the leader'));
  }

  /** Returns which nodes already answer the challenge with this token. */
  progress(token: string): RouteProgress {
    const { store } = this.#options;
    const progress: RouteProgress = { ready: [], waiting: [], failed: [] };
    for (const node of chosenRouteServers(store)) {
      if (node.Status.State === 'down' || !isRouteServer(store, node)) continue;
      const { report, tokens } = this.#watchers.byNode.get(node.ID) ?? {};
      const since = tokens?.get(token);
      if (report?.is_known && !report.is_serving) progress.failed.push(node);
      else if (since !== undefined && Number(report?.revision || 0) >= since) progress.ready.push(node);
      else progress.waiting.push(node);
    }
    return progress;
  }

  #stateFor(nodeId: NodeId): ServedState {
    const { store } = this.#options;
    const node = store.get('node', nodeId);
    if (node === undefined || !isRouteServer(store, node)) return servesNothing;
    if (this.#isStale) this.#state = buildServedState(store, this.#state);
    this.#isStale = false;
    return this.#state;
  }

  async #send(watcher: Watcher): Promise<void> {
    if (watcher.isSending) return;
    watcher.isSending = true;
    while (this.#watchers.isOpen(watcher)) {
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
    while (this.#watchers.isOpen(watcher)) {
      const change = serverStatusChange(store, watcher.nodeId, watcher.report ?? {}, clock.now());
      if (change === undefined) break;
      await propose([change]).catch((error: unknown) =>
        log.warn(
          { node: watcher.nodeId, error: messageOf(error) },
          "can't store the status of a node's routes; trying again",
        ),
      );
      await delay(clock, statusGapMs);
    }
    watcher.isStoring = false;
  }
}
