/**
 * Cleans up after operations on volumes, including on nodes that were offline when the operation ended. In: the store. Out:
 * requests to nodes, as cleanup-plan.ts decides. A timer runs only for a node with an old copy or a failed request.
 */
import type { NodeId } from '../../../proto/objects/ids.ts';
import { isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import type { Timer } from '../../../proto/runtime/runtime.ts';
import type { Commit, StoreEvent } from '../../model/store-event.ts';
import { planCleanup } from './cleanup-plan.ts';
import type { OperationContext } from './operation-run.ts';

const unreachableRetryMs = 5_000;
const refusedRetryMs = 60_000;
/** A timer waits at most this long, because the wall clock may be corrected meanwhile. */
const longestWaitMs = 3_600_000;

type CleanupContext = Pick<OperationContext, 'store' | 'hosts' | 'clock' | 'log'>;

export class VolumeCleanup {
  readonly #context: CleanupContext;
  readonly #timers = new Map<NodeId, Timer>();
  /** The nodes that are being cleaned up. The value says whether anything has changed since the node's cleanup began. */
  readonly #running = new Map<NodeId, boolean>();
  /** The volumes (as NODE/NAME) whose last request was refused, so that each refusal is logged only once. */
  readonly #refused = new Set<string>();
  #isStopped = false;

  constructor(context: CleanupContext) {
    this.#context = context;
  }

  start(): void {
    for (const { ID, Volumes } of this.#context.store.list('node')) if (Volumes) this.#check(ID);
  }

  onCommit(commit: Commit): void {
    if (commit.kind !== 'changed') this.start();
    else for (const event of commit.events) this.#onEvent(event);
  }

  stop(): void {
    this.#isStopped = true;
    for (const timer of this.#timers.values()) timer.cancel();
  }

  #onEvent(event: StoreEvent): void {
    if (event.kind === 'volume') {
      const { object, previous = object, op } = event;
      const hasEnded = previous.Operation && (op === 'remove' || !object.Operation);
      const target = (previous.Operation as { Target?: NodeId } | undefined)?.Target;
      if (hasEnded)
        for (const id of [target ?? [], object.FormerOwners?.NodeIDs ?? []].flat()) this.#check(id);
    } else if (event.kind === 'node' && event.object.Volumes) {
      const { object, previous } = event;
      if (object.Volumes === previous?.Volumes && object.Status.State === previous?.Status.State) return;
      this.#check(object.ID);
      for (const { FormerOwners } of this.#context.store.find('volume', 'node', object.ID))
        for (const id of FormerOwners?.NodeIDs ?? []) this.#check(id);
    }
  }

  #check(nodeId: NodeId): void {
    const isRunning = this.#running.has(nodeId);
    this.#running.set(nodeId, isRunning);
    if (isRunning) return;
    this.#timers.get(nodeId)?.cancel();
    this.#timers.delete(nodeId);
    void this.#clean(nodeId).then((waitMs) => {
      const hasChanged = this.#running.get(nodeId);
      this.#running.delete(nodeId);
      if (this.#isStopped) return;
      if (hasChanged) this.#check(nodeId);
      else if (waitMs !== Number.POSITIVE_INFINITY) {
        const timer = this.#context.clock.after(Math.min(waitMs, longestWaitMs), () => this.#check(nodeId));
        this.#timers.set(nodeId, timer);
      }
    });
  }

  /** Resolves with the delay until the node's next check. */
  async #clean(nodeId: NodeId): Promise<number> {
    const { store, hosts, clock } = this.#context;
    const node = store.get('node', nodeId);
    if (node?.Status.State !== 'ready') return Number.POSITIVE_INFINITY;
    const { remove, retire, nextAt = Number.POSITIVE_INFINITY } = planCleanup(store, node, clock.now());
    const waits: number[] = [];
    // Volumes are retired one at a time, because an exited container may hold several of them and can be removed only once.
    for (const one of retire) {
      // The record may have changed while earlier requests ran.
      const present = store.get('node', nodeId) ?? node;
      const planned = this.#isStopped ? [] : planCleanup(store, present, clock.now()).retire;
      if (!planned.some(({ name }) => name === one.name)) continue;
      waits.push(await this.#waitAfter(nodeId, one.name, hosts.request(nodeId, 'retire', one)));
    }
    for (const name of remove)
      waits.push(await this.#waitAfter(nodeId, name, hosts.request(nodeId, 'remove-copy', { name })));
    return Math.min(nextAt - clock.now(), ...waits);
  }

  async #waitAfter(nodeId: NodeId, name: string, request: Promise<unknown>): Promise<number> {
    const key = `${nodeId}/${name}`;
    try {
      await request;
      this.#refused.delete(key);
      return Number.POSITIVE_INFINITY;
    } catch (error) {
      if (isShoalError(error, 'unavailable')) return unreachableRetryMs;
      if (!this.#refused.has(key)) {
        const fields = { node: nodeId, volume: name, error: messageOf(error) };
        this.#context.log.warn(fields, 'an outdated copy of a volume can’t be cleaned up yet; trying again');
      }
      this.#refused.add(key);
      return refusedRetryMs;
    }
  }
}
