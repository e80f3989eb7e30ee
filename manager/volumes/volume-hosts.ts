/**
 * The leader's link to the volumes of nodes. In: agents' streams, and requests of other components. Out: inventories in
 * the store, requests to agents, and markers on adopted volumes. It has no timer while nothing is asked.
 */

import type { VolumeOrder } from '../../proto/generated/shoal/v1/VolumeOrder.ts';
import type { VolumeReply } from '../../proto/generated/shoal/v1/VolumeReply.ts';
import type { VolumeReport } from '../../proto/generated/shoal/v1/VolumeReport.ts';
import type { NodeId, VolumeId } from '../../proto/objects/ids.ts';
import { nodeName } from '../../proto/objects/node.ts';
import { stackLabel, type Task, type Volume } from '../../proto/objects/objects.ts';
import type { DuplexHandle, Sink } from '../../proto/rpc/grpc-stream.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { untilAborted, within } from '../../proto/runtime/runtime.ts';
import { inventoryOfWire, resultOf } from '../../proto/volumes/messages.ts';
import type {
  VolumeProgressOf,
  VolumeRequestKind,
  VolumeRequestOf,
  VolumeResponseOf,
} from '../../proto/volumes/requests.ts';
import type { Commit } from '../model/store-event.ts';
import type { View } from '../model/view.ts';
import { copyOn, mayHoldData, reportsCopiesOf, reportsVolumes } from '../model/volumes/copies.ts';
import { unrecordedPaths } from '../model/volumes/directories.ts';
import { InventoryWriter, type InventoryWriterOptions } from './inventory-writer.ts';

/** A node is ready a moment before its stream is open. */
const streamWaitMs = 3_000;

export interface VolumeRequestOptions<Kind extends VolumeRequestKind> {
  /** Cancels the request on the node, and rejects with the signal's reason. */
  readonly signal?: AbortSignal | undefined;
  readonly onProgress?: ((progress: VolumeProgressOf<Kind>) => void) | undefined;
  /** Cancels the request and rejects with 'timeout'. Absent: it may take as long as the stream lasts. */
  readonly timeoutMs?: number | undefined;
}

interface PendingRequest {
  onProgress(progress: VolumeReply): void;
  onResponse(response: VolumeReply): void;
}

interface Watcher {
  readonly sink: Sink<VolumeOrder>;
  /** By the id of the request. Absent until it is needed, like `marked`, because most nodes have no volumes. */
  pending?: Map<number, PendingRequest>;
  /** The generations that the node was asked to mark. */
  marked?: Map<VolumeId, number>;
  /** Resolves when the last inventory is stored; absent before the first one. */
  stored?: Promise<void>;
  hasStoredInventory?: true;
}

export class VolumeHosts {
  readonly #options: InventoryWriterOptions;
  readonly #writer: InventoryWriter;
  readonly #watchers = new Map<NodeId, Watcher>();
  /** Requests that wait for a node's stream. */
  readonly #waiting = new Set<{ readonly nodeId: NodeId; wake(): void }>();
  #lastRequestId = 0;

  constructor(options: InventoryWriterOptions) {
    this.#options = options;
    this.#writer = new InventoryWriter(options);
  }

  stop(): void {
    this.#writer.stop();
    for (const nodeId of [...this.#watchers.keys()]) this.#close(nodeId);
    for (const { wake } of this.#waiting) wake();
  }

  /** Must be called with each commit. */
  onCommit(commit: Commit): void {
    if (commit.kind !== 'changed') return;
    for (const event of commit.events) {
      if (event.kind === 'volume' && event.op !== 'remove') this.#mark(event.object);
      if (
        event.kind === 'task' &&
        event.op === 'update' &&
        event.object.Status.State !== event.previous?.Status.State
      )
        this.#addDirectories(event.object);
      if (event.kind === 'node' && event.object.Description !== event.previous?.Description)
        this.#addDirectoriesOn(event.object.ID);
      if (event.kind === 'cluster' && event.object.FeatureVersion !== event.previous?.FeatureVersion)
        for (const nodeId of this.#watchers.keys()) this.#addDirectoriesOn(nodeId);
      // The connection of a host that lost power stays open for a long time.
      if (event.kind === 'node' && (event.op === 'remove' || hasGoneDown(event)))
        this.#close(event.object.ID);
    }
  }

  /** Opens a node's stream, which replaces an earlier one. */
  watch(nodeId: NodeId, sink: Sink<VolumeOrder>): DuplexHandle<VolumeReport> {
    this.#close(nodeId);
    const watcher: Watcher = { sink };
    this.#watchers.set(nodeId, watcher);
    for (const waiting of this.#waiting) if (waiting.nodeId === nodeId) waiting.wake();
    const isCurrent = () => this.#watchers.get(nodeId) === watcher;
    return {
      report: (report) => {
        if (isCurrent()) this.#onReport(nodeId, watcher, report);
      },
      close: () => {
        if (isCurrent()) this.#close(nodeId);
      },
    };
  }

  /**
   * Resolves with the node's response, once the store has the inventory that came before it. Rejects with the agent's
   * error, with 'unavailable' when the node is not connected or its stream ends, and with 'not-supported' for stock
   * engines and older agents.
   */
  async request<Kind extends VolumeRequestKind>(
    nodeId: NodeId,
    kind: Kind,
    request: VolumeRequestOf<Kind>,
    { signal, onProgress, timeoutMs }: VolumeRequestOptions<Kind> = {},
  ): Promise<VolumeResponseOf<Kind>> {
    const watcher = this.#watchers.get(nodeId) ?? (await untilAborted(this.#awaitStream(nodeId), signal));
    signal?.throwIfAborted();
    if (this.#watchers.get(nodeId) !== watcher) throw this.#notConnected(nodeId);
    const id = ++this.#lastRequestId;
    watcher.pending ??= new Map();
    const { pending, sink } = watcher;
    const responded = new Promise<VolumeReply>((resolve, reject) => {
      const forward = (progress: VolumeReply): void => {
        try {
          onProgress?.(resultOf(progress));
        } catch (error) {
          reject(error);
        }
      };
      pending.set(id, { onProgress: forward, onResponse: resolve });
    });
    void sink.send({ request: { id, kind, json: JSON.stringify(request) } });
    let response: VolumeReply | undefined;
    try {
      const wanted = untilAborted(responded, signal);
      response = await (timeoutMs === undefined ? wanted : within(this.#options.clock, timeoutMs, wanted));
    } finally {
      pending.delete(id);
      if (!response && this.#watchers.get(nodeId) === watcher) void sink.send({ cancel: id });
    }
    if (response) return resultOf(response);
    throw new ShoalError(
      'timeout',
      `node ${this.#name(nodeId)} did not answer within ${timeoutMs! / 1000} s`,
    );
  }

  async #awaitStream(nodeId: NodeId): Promise<Watcher> {
    const node = this.#options.store.get('node', nodeId);
    if (!node) throw new ShoalError('unavailable', `node ${nodeId} is not part of the cluster`);
    if (!reportsVolumes(node)) {
      throw new ShoalError(
        'not-supported',
        `node ${nodeName(node)} runs a stock engine or an older shoald, which can't manage volumes for the cluster: install the current shoald there`,
      );
    }
    if (node.Status.State !== 'down') {
      const waiting = { nodeId, wake: () => {} };
      const opened = new Promise<void>((resolve) => {
        waiting.wake = resolve;
      });
      this.#waiting.add(waiting);
      await within(this.#options.clock, streamWaitMs, opened);
      this.#waiting.delete(waiting);
    }
    const watcher = this.#watchers.get(nodeId);
    if (!watcher) throw this.#notConnected(nodeId);
    return watcher;
  }

  #onReport(nodeId: NodeId, watcher: Watcher, { inventory, progress, response }: VolumeReport): void {
    if (inventory) {
      watcher.stored = new Promise((resolve) => {
        this.#writer.write(nodeId, inventoryOfWire(inventory), () => {
          const isFirst = !watcher.hasStoredInventory;
          watcher.hasStoredInventory = true;
          resolve();
          if (isFirst) this.#addDirectoriesOn(nodeId);
          for (const volume of this.#options.store.find('volume', 'node', nodeId)) this.#mark(volume);
        });
      });
    }
    if (progress) watcher.pending?.get(progress.id ?? 0)?.onProgress(progress);
    if (response) {
      void Promise.resolve(watcher.stored).then(() =>
        watcher.pending?.get(response.id ?? 0)?.onResponse(response),
      );
    }
  }

  /** A node that can't mark a volume is asked once for each stream. */
  #mark(volume: Volume): void {
    const { store, log } = this.#options;
    const { ID, Generation, NodeID, Spec } = volume;
    const watcher = this.#watchers.get(NodeID);
    if (!watcher?.hasStoredInventory || watcher.marked?.get(ID) === Generation) return;
    if (!needsMarker(store, volume)) return;
    watcher.marked ??= new Map();
    watcher.marked.set(ID, Generation);
    this.request(NodeID, 'mark', { name: Spec.Name, marker: { ID, Generation } }).catch((error: unknown) => {
      // The node sends its inventory again when its engine is back.
      if (isShoalError(error, 'unavailable')) watcher.marked?.delete(ID);
      else log.warn({ volume: Spec.Name, node: NodeID, error: messageOf(error) }, 'a volume can’t be marked');
    });
  }

  #addDirectoriesOn(nodeId: NodeId): void {
    if (!this.#watchers.get(nodeId)?.hasStoredInventory) return;
    for (const task of this.#options.store.find('task', 'node', nodeId)) this.#addDirectories(task);
  }

  /** Only the node knows whether a task's path is a directory. It then reports a copy, which gets a record. */
  #addDirectories(task: Task): void {
    const { store, log } = this.#options;
    for (const { path = '', nameIn } of unrecordedPaths(store, task)) {
      const [node, name] = [store.get('node', task.NodeID), nameIn(1)];
      if (!node || !this.#watchers.has(node.ID) || !reportsCopiesOf(node, { Path: path })) return;
      const stack = store.get('service', task.ServiceID)?.Spec.Labels[stackLabel];
      this.request(node.ID, 'add-directory', {
        name,
        path,
        labels: stack ? { [stackLabel]: stack } : {},
      }).catch((error: unknown) =>
        log.debug({ path, node: node.ID, reason: messageOf(error) }, 'a path is not recorded'),
      );
    }
  }

  #close(nodeId: NodeId): void {
    const watcher = this.#watchers.get(nodeId);
    if (!watcher) return;
    this.#watchers.delete(nodeId);
    watcher.sink.end();
    for (const { onResponse } of watcher.pending?.values() ?? []) {
      const error_message = `the connection between node ${this.#name(nodeId)} and the leader ended`;
      onResponse({ error_code: 'unavailable', error_message });
    }
  }

  #notConnected(nodeId: NodeId): ShoalError {
    return new ShoalError('unavailable', `node ${this.#name(nodeId)} is not connected to the leader`);
  }

  #name(nodeId: NodeId): string {
    const node = this.#options.store.get('node', nodeId);
    return node ? nodeName(node) : nodeId;
  }
}

type NodeState = { readonly Status: { readonly State: string } };

function hasGoneDown({ object, previous }: { object: NodeState; previous?: NodeState | undefined }): boolean {
  return object.Status.State === 'down' && previous?.Status.State !== 'down';
}

/** Whether the owner's copy is the record's data but lacks its marker, as after the adoption from a running task. */
function needsMarker(
  view: View,
  { ID, Generation, NodeID, Spec, IsReserved, Operation, Seen }: Volume,
): boolean {
  if (IsReserved || Operation || Seen === 'marker') return false;
  const copy = copyOn(view.get('node', NodeID), Spec.Name);
  if (!mayHoldData(copy) || copy.IsExternal) return false;
  return copy.Marker?.ID !== ID || copy.Marker.Generation < Generation;
}
