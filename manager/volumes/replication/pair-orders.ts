/**
 * Tells nodes about their pairs. In: the store. Out: a request to each node whose report differs from the record. No timer runs
 * unless a request has failed or an inquiry is open.
 */
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Volume } from '../../../proto/objects/objects.ts';
import { membersOf } from '../../../proto/objects/pair.ts';
import { isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import type { Timer } from '../../../proto/runtime/runtime.ts';
import type { Commit } from '../../model/store-event.ts';
import { volumeNamed } from '../../model/volumes/claims.ts';
import { copyOn } from '../../model/volumes/copies.ts';
import { mirrorOn } from '../../model/volumes/pairs.ts';
import type { OperationContext } from '../operations/operation-run.ts';
import { namesAffectedBy } from './pair-facts.ts';

const unreachableRetryMs = 500;
const refusedRetryMs = 30_000;
const inquiryRetryMs = 5_000;

type Context = Pick<OperationContext, 'store' | 'hosts' | 'clock' | 'log'>;

export class PairOrders {
  readonly #context: Context;
  /** For each node and volume, what was last requested. */
  readonly #sent = new Map<NodeId, Map<string, string>>();
  readonly #retries = new Set<Timer>();
  #isStopped = false;

  constructor(context: Context) {
    this.#context = context;
  }

  start(): void {
    for (const { Spec } of this.#context.store.list('volume')) this.#check(Spec.Name);
  }

  onCommit(commit: Commit): void {
    if (commit.kind !== 'changed') return;
    const { store } = this.#context;
    for (const event of commit.events) {
      if (event.kind === 'volume') this.#check(event.object.Spec.Name);
      if (event.kind !== 'node') continue;
      // A node that was away may have lost what it had not stored.
      if (event.op === 'remove' || event.object.Status.State !== event.previous?.Status.State)
        this.#sent.delete(event.object.ID);
      for (const name of namesAffectedBy(store, event)) this.#check(name);
    }
  }

  stop(): void {
    this.#isStopped = true;
    for (const timer of this.#retries) timer.cancel();
  }

  #check(name: string): void {
    const { store, hosts } = this.#context;
    const volume = volumeNamed(store, name);
    if (!volume || volume.Operation?.Kind === 'remove') return;
    const { ID, Generation, Spec, Pair: pair } = volume;
    const holders = store.find('node', 'volume', name).filter((node) => copyOn(node, name)?.Mirror);
    for (const nodeId of new Set([...holders.map((node) => node.ID), ...(pair ? membersOf(pair) : [])])) {
      const order = this.#orderFor(nodeId, volume);
      const request = { name, labels: Spec.Labels, marker: { ID, Generation }, pair };
      if (order) this.#once(nodeId, name, order, () => hosts.request(nodeId, 'follow-pair', request));
      else this.#sent.get(nodeId)?.delete(name);
    }
  }

  /** Identifies what the node must be told. Returns undefined if its report shows that it knows the record. */
  #orderFor(nodeId: NodeId, volume: Volume): string | undefined {
    const { store } = this.#context;
    const { Pair: pair, Generation, ID, Spec } = volume;
    const { Marker } = copyOn(store.get('node', nodeId), Spec.Name) ?? {};
    // The owner's mirror is about to get the new generation, or to be replaced.
    if (Marker && Marker.Generation < Generation)
      return Marker.ID === ID && nodeId !== volume.NodeID ? `${Generation}` : undefined;
    const status = mirrorOn(store, nodeId, volume);
    if (!pair) return undefined;
    if (pair.Inquiry !== undefined)
      return status?.Inquiry === pair.Inquiry ? undefined : `inquiry ${pair.Inquiry}`;
    return status?.Pair?.Epoch === pair.Epoch ? undefined : `${pair.ID}/${pair.Epoch}/${status?.Pair?.Epoch}`;
  }

  #once(nodeId: NodeId, name: string, value: string, request: () => Promise<unknown>): void {
    const { store, clock, log } = this.#context;
    const sent = this.#sent.get(nodeId) ?? new Map<string, string>();
    if (sent.get(name) === value || (store.get('node', nodeId)?.Status.State ?? 'down') === 'down') return;
    this.#sent.set(nodeId, sent.set(name, value));
    const checkAgain = (afterMs: number) => {
      if (this.#isStopped) return;
      const timer = clock.after(afterMs, () => {
        this.#retries.delete(timer);
        if (sent.get(name) === value) sent.delete(name);
        this.#check(name);
      });
      this.#retries.add(timer);
    };
    request().then(
      // A node doesn't store an inquiry, so it may restart before it has answered.
      () => volumeNamed(store, name)?.Pair?.Inquiry !== undefined && checkAgain(inquiryRetryMs),
      (error: unknown) => {
        const isUnreachable = isShoalError(error, 'unavailable');
        if (!isUnreachable)
          log.debug(
            { node: nodeId, volume: name, error: messageOf(error) },
            'a node can’t prepare a replicated volume yet',
          );
        checkAgain(isUnreachable ? unreachableRetryMs : refusedRetryMs);
      },
    );
  }
}
