/**
 * Lists the addresses whose TCP connections the nodes must end, because a lost node sends neither FIN nor RST. In: the store and its events. Out: the
 * addresses by network. The list follows from the store, so that a new leader and a node that reconnects get the same list.
 */
import type { LostAddress } from '../../../proto/generated/shoal/v1/LostAddress.ts';
import type { NetworkId } from '../../../proto/objects/ids.ts';
import type { ClusterNode, NetworkAttachment, Task } from '../../../proto/objects/objects.ts';
import { isActive, isTerminal, powerCutExitCode } from '../../../proto/objects/task-state.ts';
import type { Clock } from '../../../proto/runtime/runtime.ts';
import { hostOf } from '../../../proto/syntax/ip-address.ts';
import { isIngressNetwork } from '../../model/networks/network-attachment.ts';
import type { StoreEvent } from '../../model/store-event.ts';
import { addressCooldownMs, type View } from '../../model/view.ts';
import { volumesOfTask } from '../../model/volumes/claims.ts';

interface Loss {
  /** The task, or the node that was removed. */
  readonly holderId: string;
  readonly attachments: readonly NetworkAttachment[];
  /** The task's id, unless its node is back and may be forwarding connections to other tasks. */
  readonly taskId?: string;
  /** Set when the store no longer shows the loss. It stays listed until then, for nodes that have missed it. */
  readonly untilMs?: number;
}

export class LostAddresses {
  readonly #store: View;
  readonly #clock: Clock;
  readonly #losses = new Map<string, Loss>();
  #byNetwork: ReadonlyMap<string, LostAddress[]> | undefined;
  /** The addresses in #byNetwork. */
  #listed: ReadonlySet<string | undefined> = new Set();

  constructor(store: View, clock: Clock) {
    this.#store = store;
    this.#clock = clock;
  }

  on(networks: Iterable<NetworkId>): LostAddress[] {
    this.#byNetwork ??= this.#list();
    return [...networks].flatMap((id) => this.#byNetwork?.get(id) ?? []);
  }

  /** To be called for each task when a leader starts, and for each later change of a task. Returns whether the list may have changed. */
  onTask(task: Task, isRemoved = false): boolean {
    const loss = isRemoved ? undefined : lossOf(this.#store, task);
    const before = this.#losses.get(task.ID);
    if (loss) this.#losses.set(task.ID, loss);
    else if (before) this.#remember(before);
    else if (!this.#reusesAddress(task)) return false;
    this.#byNetwork = undefined;
    return true;
  }

  /** To be called when a node's state or addresses have changed. */
  onNode({ op, object: node }: Extract<StoreEvent, { kind: 'node' }>): void {
    const attachments = [...(node.Attachments ?? []), ...(node.ContainerAddresses ?? [])];
    if (op === 'remove') this.#remember({ holderId: node.ID, attachments });
    for (const task of this.#store.find('task', 'node', node.ID)) this.onTask(task);
    this.#byNetwork = undefined;
  }

  /** To be called when something other than a task or a node may have got a listed address. */
  invalidate(): void {
    this.#byNetwork = undefined;
  }

  #remember(loss: Loss): void {
    this.#losses.set(loss.holderId, { untilMs: this.#clock.monotonicMs() + addressCooldownMs, ...loss });
  }

  #reusesAddress({ NetworksAttachments = [] }: Task): boolean {
    if (this.#listed.size === 0) return false;
    return NetworksAttachments.some(({ Addresses }) =>
      Addresses.some((one) => this.#listed.has(hostOf(one))),
    );
  }

  #list(): Map<string, LostAddress[]> {
    const nowMs = this.#clock.monotonicMs();
    for (const [id, { untilMs = Infinity }] of this.#losses) if (untilMs <= nowMs) this.#losses.delete(id);
    const losses = [...this.#losses.values(), ...ingressLosses(this.#store, this.#losses.keys())];
    const all = losses.flatMap((loss) => addressesOf(this.#store, loss));
    this.#listed = new Set(all.map(({ address }) => address));
    return Map.groupBy(all, ({ network_id = '' }) => network_id);
  }
}

/** A task that waits for its node is not lost, so that its connections survive a short outage of the network. */
function lossOf(view: View, task: Task): Loss | undefined {
  const { ID, Status, NetworksAttachments: attachments } = task;
  if (attachments === undefined) return undefined;
  const node = view.get('node', task.NodeID);
  if (Status.State === 'orphaned' || isGivenUp(task, node)) return { holderId: ID, attachments, taskId: ID };
  // A program may exit with this code too, but has then closed its connections.
  const hasLostPower = isTerminal(Status.State) && Status.ContainerStatus?.ExitCode === powerCutExitCode;
  return hasLostPower || mayEndFrozen(view, task) ? { holderId: ID, attachments } : undefined;
}

/** While a replicated volume is frozen, its containers send no packets. If they end then, as after a failover, their clients never hear of it. */
function mayEndFrozen(view: View, task: Task): boolean {
  const hasEnded = isTerminal(task.Status.State);
  if (!hasEnded && !task.Private.Eviction?.isForVolume) return false;
  return volumesOfTask(view, task).some(({ Pair, NodeID }) => Pair && (hasEnded || NodeID !== task.NodeID));
}

/** Whether the managers have stopped the task, with or without a successor, although its node can't close the task's connections. */
function isGivenUp(task: Task, node: ClusterNode | undefined): boolean {
  if (node === undefined || isActive(task) || isTerminal(task.Status.State)) return false;
  const { State, HasShutDown, HasLeft } = node.Status;
  // The tasks of a node that has announced its end may still be finishing their requests.
  return State === 'down' ? !HasShutDown && !HasLeft : task.Private.Eviction?.isUnreachable === true;
}

/**
 * Returns the ingress addresses of the down nodes whose tasks were given up. A server sees that address for all clients of the node's published ports
 * and routes, and the lost tasks may be among them.
 */
function ingressLosses(view: View, ids: Iterable<string>): Loss[] {
  const nodes = [...ids].flatMap((id) => {
    const task = view.get('task', id as Task['ID']);
    const node = view.get('node', task?.NodeID);
    return task && node?.Status.State === 'down' && isGivenUp(task, node) ? [node] : [];
  });
  return [...new Set(nodes)].map(({ ID, Attachments = [] }) => ({
    holderId: ID,
    attachments: Attachments.filter(({ NetworkID }) => isIngressNetwork(view, NetworkID)),
  }));
}

/** Leaves out the addresses that have a new holder. */
function addressesOf(view: View, { holderId, attachments, taskId }: Loss): LostAddress[] {
  return attachments.flatMap(({ NetworkID, Addresses }) =>
    Addresses.map(hostOf)
      .filter((address) => (view.claims.holderOfAddress(NetworkID, address)?.id ?? holderId) === holderId)
      .map((address) => ({ network_id: NetworkID, address, ...(taskId && { task_id: taskId }) })),
  );
}
