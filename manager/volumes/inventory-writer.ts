/**
 * Stores the volumes that nodes report. In: inventories. Out: changes of node.Volumes and node.FreeBytes, batched for many nodes in one entry. An
 * unchanged inventory causes no entry.
 */
import type { NodeId } from '../../proto/objects/ids.ts';
import type { VolumeCopy } from '../../proto/objects/volume.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Timer } from '../../proto/runtime/runtime.ts';
import type { Change } from '../model/change.ts';
import type { ComponentOptions } from '../model/component-options.ts';

const retryMs = 1_000;
/** No further nodes are added to an entry once it has this many volumes. */
const volumesPerEntry = 5_000;

interface Report {
  readonly copies: readonly VolumeCopy[];
  readonly freeBytes: number | null;
}

interface Unstored extends Report {
  /** Callbacks that wait for this inventory to be stored, including the callbacks of earlier inventories that it replaced. */
  readonly waiters: (() => void)[];
}

export class InventoryWriter {
  readonly #options: ComponentOptions;
  /** An inventory stays here until its entry is applied. */
  readonly #unstored = new Map<NodeId, Unstored>();
  #isWriting = false;
  #isStopped = false;
  #retry: Timer | undefined;

  constructor(options: ComponentOptions) {
    this.#options = options;
  }

  /** Calls `onStored` when the store has this inventory or a later one, unless the writer stops first. */
  write(nodeId: NodeId, report: Report, onStored: () => void): void {
    const earlier = this.#unstored.get(nodeId);
    if (!earlier && this.#isStored(nodeId, report)) {
      onStored();
      return;
    }
    this.#unstored.set(nodeId, { ...report, waiters: [...(earlier?.waiters ?? []), onStored] });
    if (!this.#isWriting) void this.#writeAll();
  }

  stop(): void {
    this.#isStopped = true;
    this.#retry?.cancel();
  }

  #isStored(nodeId: NodeId, { copies, freeBytes }: Report): boolean {
    const node = this.#options.store.get('node', nodeId);
    // Store a node's first inventory even if it is empty. The scheduler waits for it, because a new node may bring back a removed volume.
    if (node && !node.Volumes && this.#options.store.count('removedVolume') > 0) return false;
    if (node && (node.FreeBytes ?? null) !== freeBytes) return false;
    return !node || JSON.stringify(node.Volumes ?? []) === JSON.stringify(copies);
  }

  async #writeAll(): Promise<void> {
    const { clock, log } = this.#options;
    this.#isWriting = true;
    try {
      while (this.#unstored.size > 0 && !this.#isStopped) await this.#writeEntry();
      this.#isWriting = false;
    } catch (error) {
      if (this.#isStopped) return;
      log.debug({ error: messageOf(error) }, 'the volumes of nodes can’t be stored yet; trying again');
      this.#retry = clock.after(retryMs, () => void this.#writeAll());
    }
  }

  async #writeEntry(): Promise<void> {
    const batch: [NodeId, Unstored][] = [];
    let count = 0;
    for (const entry of this.#unstored) {
      batch.push(entry);
      count += entry[1].copies.length + 1;
      if (count >= volumesPerEntry) break;
    }
    // A retry also writes inventories that equal the stored value, because the entry that seemed to fail may still be applied.
    const isRetry = this.#retry !== undefined;
    const changes = batch
      .filter(([id, report]) => isRetry || !this.#isStored(id, report))
      .map(([id, { copies: Volumes, freeBytes: FreeBytes }]): Change => {
        const hasSpace = (FreeBytes ?? this.#options.store.get('node', id)?.FreeBytes) !== undefined;
        return { op: 'merge', kind: 'node', id, fields: { Volumes, ...(hasSpace && { FreeBytes }) } };
      });
    if (changes.length > 0) await this.#options.propose(changes);
    this.#retry = undefined;
    for (const [nodeId, written] of batch) {
      if (this.#unstored.get(nodeId) !== written) continue;
      this.#unstored.delete(nodeId);
      for (const onStored of written.waiters) onStored();
    }
  }
}
