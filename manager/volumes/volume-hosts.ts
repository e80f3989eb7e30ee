/**
 * The leader's side of the streams that manage volumes on nodes. In: agents' streams, and requests of other components. Out:
 * inventories in the store, requests to agents, and markers on adopted volumes. No timer runs while no request is pending.
 */

import type { z } from 'zod';
import type { VolumeOrder } from '../../proto/generated/shoal/v1/VolumeOrder.ts';
import type { VolumeReply } from '../../proto/generated/shoal/v1/VolumeReply.ts';
import type { VolumeReport } from '../../proto/generated/shoal/v1/VolumeReport.ts';
import type { NodeId, VolumeId } from '../../proto/objects/ids.ts';
import { nodeName, runsShoald } from '../../proto/objects/node.ts';
import { stackLabel, type Task, type Volume } from '../../proto/objects/objects.ts';
import type { DuplexHandle, Sink } from '../../proto/rpc/grpc-stream.ts';
import { isAgentUpgraded } from '../../proto/rpc/upgraded.ts';
import { isShoalError, messageOf } from '../../proto/runtime/errors.ts';
import { untilAborted } from '../../proto/runtime/runtime.ts';
import { resultOf } from '../../proto/volumes/messages.ts';
import type {
  VolumeProgressOf,
  VolumeRequestKind,
  VolumeRequestOf,
  VolumeResponseOf,
} from '../../proto/volumes/requests.ts';
import type { ComponentOptions } from '../model/component-options.ts';
import type { Commit } from '../model/store-event.ts';
import { nodeNameById, type View } from '../model/view.ts';
import { mountsAround } from '../model/volumes/backup-policy.ts';
import { mayClaim } from '../model/volumes/claims.ts';
import { copyOn, mayHoldData } from '../model/volumes/copies.ts';
import { pathsToExamine } from '../model/volumes/directories.ts';
import { refusalOfMirrors } from '../model/volumes/pairs.ts';
import type { NodeStream } from '../node-streams/node-streams.ts';
import { errorAbout, type RequestOptions, RequestStreams } from '../node-streams/request-streams.ts';
import { progressForm, replyForms } from '../reports/volume-forms.ts';
import { InventoryWriter } from './inventory-writer.ts';
import { freeBytesOfWire, inventoryOfWire } from './reported-inventory.ts';

const streamWaitMs = 3_000;

export type VolumeRequestOptions<Kind extends VolumeRequestKind> = RequestOptions<VolumeProgressOf<Kind>>;

interface Watcher extends NodeStream<VolumeOrder> {
  /** For each volume, the generation that the node was asked to mark. Created on demand, because most nodes have no volumes. */
  marked?: Map<VolumeId, number>;
  /** Resolves when the latest inventory is stored; absent until the first inventory arrives. */
  stored?: Promise<void>;
  hasStoredInventory?: true;
}

export class VolumeHosts {
  readonly #options: ComponentOptions;
  readonly #writer: InventoryWriter;
  readonly #watchers: RequestStreams<VolumeOrder, VolumeReply, Watcher>;

  constructor(options: ComponentOptions) {
    this.#options = options;
    this.#writer = new InventoryWriter(options);
    this.#watchers = new RequestStreams<VolumeOrder, VolumeReply, Watcher>({
      clock: options.clock,
      describe: (nodeId) => `node ${nodeNameById(options.store, nodeId)}`,
      cancellation: (id) => ({ cancel: id }),
    });
  }

  stop(): void {
    this.#writer.stop();
    this.#watchers.stop();
  }

  /** Must be called with each commit. */
  onCommit(commit: Commit): void {
    if (commit.kind !== 'changed') return;
    for (const { kind, op, object, previous } of commit.events) {
      if (kind === 'volume' && op !== 'remove') this.#mark(object);
      if (kind === 'task' && op === 'update' && object.Status.State !== previous?.Status.State)
        this.#addDirectories(object);
      if (kind === 'service' && op === 'update' && object.Spec !== previous?.Spec && mayClaim(object.Spec))
        for (const task of this.#options.store.find('task', 'service', object.ID)) this.#addDirectories(task);
      if (kind !== 'node') continue;
      if (object.Description !== previous?.Description) this.#addDirectoriesOn(object.ID);
      const hasGoneDown = object.Status.State === 'down' && previous?.Status.State !== 'down';
      // Closes the stream here, because the connection of a host that lost power stays open for a long time.
      if (op === 'remove' || hasGoneDown) this.#watchers.close(object.ID);
    }
  }

  /** Opens a node's stream, and ends an earlier stream without an error. */
  watch(nodeId: NodeId, sink: Sink<VolumeOrder>): DuplexHandle<VolumeReport> {
    this.#watchers.close(nodeId);
    const watcher: Watcher = { nodeId, sink };
    return {
      ...this.#watchers.open(watcher),
      report: (report) => {
        if (this.#watchers.isOpen(watcher)) this.#onReport(watcher, report);
      },
    };
  }

  /**
   * Resolves with the node's response, once the store has the inventory that preceded the response. Rejects with the agent's
   * error, with 'unavailable' when the node is not connected or its stream ends, and with 'not-supported' for stock engines.
   */
  async request<Kind extends VolumeRequestKind>(
    nodeId: NodeId,
    kind: Kind,
    request: VolumeRequestOf<Kind>,
    options: VolumeRequestOptions<Kind> = {},
  ): Promise<VolumeResponseOf<Kind>> {
    if (!this.#watchers.byNode.has(nodeId)) await untilAborted(this.#awaitStream(nodeId), options.signal);
    const json = JSON.stringify(request);
    const response = await this.#watchers.request(nodeId, (id) => ({ request: { id, kind, json } }), {
      ...options,
      onProgress: (progress) => options.onProgress?.(this.#read(nodeId, progressForm, progress)),
    });
    return this.#read(nodeId, replyForms[kind], response);
  }

  #read<Result>(nodeId: NodeId, form: z.ZodType, reply: VolumeReply): Result {
    const result = resultOf(reply);
    const { success, data, error } = form.safeParse(result);
    if (success) return data as Result;
    const node = nodeNameById(this.#options.store, nodeId);
    const field = String(error.issues[0]?.path[0] ?? 'all');
    throw errorAbout(
      nodeId,
      'internal',
      `the response of node ${node} has a wrong form (${field}): see that node's log`,
    );
  }

  async #awaitStream(nodeId: NodeId): Promise<void> {
    const node = this.#options.store.get('node', nodeId);
    if (!node) throw errorAbout(nodeId, 'unavailable', `node ${nodeId} is not part of the cluster`);
    if (!runsShoald(node)) {
      throw errorAbout(
        nodeId,
        'not-supported',
        `node ${nodeName(node)} is a stock engine, which can't manage volumes for the cluster: install shoald there`,
      );
    }
    if (node.Status.State !== 'down') await this.#watchers.awaitOpen(nodeId, streamWaitMs);
  }

  #onReport(watcher: Watcher, { inventory, progress, response }: VolumeReport): void {
    const { nodeId } = watcher;
    if (inventory) {
      const node = this.#options.store.get('node', nodeId);
      // Other nodes cause no entries when their disks fill up.
      const freeBytes = node && !refusalOfMirrors(node) ? freeBytesOfWire(inventory) : null;
      watcher.stored = new Promise((resolve) => {
        this.#writer.write(nodeId, { copies: inventoryOfWire(inventory), freeBytes }, () => {
          const isFirst = !watcher.hasStoredInventory;
          watcher.hasStoredInventory = true;
          resolve();
          if (isFirst) this.#addDirectoriesOn(nodeId);
          for (const volume of this.#options.store.find('volume', 'node', nodeId)) this.#mark(volume);
        });
      });
    }
    if (progress) this.#watchers.onProgress(watcher, progress.id ?? 0, progress);
    if (response) {
      void Promise.resolve(watcher.stored).then(() =>
        this.#watchers.onResponse(watcher, response.id ?? 0, response),
      );
    }
  }

  /** Asks the owner to mark a volume. If marking fails, the request is not repeated on the same stream. */
  #mark(volume: Volume): void {
    const { store, log } = this.#options;
    const { ID, Generation, NodeID, Spec } = volume;
    const watcher = this.#watchers.byNode.get(NodeID);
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
    if (!this.#watchers.byNode.get(nodeId)?.hasStoredInventory) return;
    for (const task of this.#options.store.find('task', 'node', nodeId)) this.#addDirectories(task);
  }

  /** Only the node knows what a task's host path is. The node reports each directory and regular file as a copy, which then gets a record. */
  #addDirectories(task: Task): void {
    const { store, log } = this.#options;
    for (const { path = '', pin, nameIn } of pathsToExamine(store, task)) {
      const [node, name] = [store.get('node', task.NodeID), nameIn(1)];
      if (!node || !this.#watchers.byNode.has(node.ID)) return;
      // An agent of the previous release can't tell that a path is on a network file system.
      if (pin && !isAgentUpgraded(node)) return;
      const service = store.get('service', task.ServiceID);
      const stack = service?.Spec.Labels[stackLabel];
      const labels = stack ? { [stackLabel]: stack } : {};
      this.request(node.ID, 'add-directory', {
        name,
        path,
        labels,
        mayBeFile: service && mountsAround(service, path).length === 0,
        mayBeShared: pin !== undefined,
      }).catch((error: unknown) =>
        log.debug({ path, node: node.ID, reason: messageOf(error) }, 'a host path could not be recorded'),
      );
    }
  }
}

/** Whether the owner's copy holds the recorded data but has no marker, as when the volume was adopted from a running task. */
function needsMarker(
  view: View,
  { ID, Generation, NodeID, Spec, IsReserved, Operation, Seen, AssignedGeneration }: Volume,
): boolean {
  if (IsReserved || Operation || Seen === 'marker') return false;
  const copy = copyOn(view.get('node', NodeID), Spec.Name);
  if (!mayHoldData(copy) || copy.IsExternal) return false;
  // A new marker takes a mirror out of its pair, which only a user may decide.
  if (copy.Mirror?.Pair && AssignedGeneration !== Generation) return false;
  return copy.Marker?.ID !== ID || copy.Marker.Generation < Generation;
}
