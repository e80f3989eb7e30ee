/**
 * Groups outgoing messages by member, and delays some of the leader's appends so that several are sent together.
 *
 * Messages are sent in order and at once, with two exceptions. An append without entries is delayed: it costs a message and a
 * response, but carries only the commit index, which the next append carries too. Appends to voters that are not needed for a
 * majority (preferred-quorum.ts) are delayed as long as the other voters respond. Both kinds are sent within a bounded time, and
 * before any other message to the same member. The consensus core tolerates this, because it looks like a slow network or a lost
 * message.
 */
import type { Clock, Timer } from '../../../proto/runtime/runtime.ts';
import type { CoreStatus, MemberId, Message } from '../core/types.ts';
import { sizeOfMessage } from './frame.ts';
import { PreferredQuorum } from './preferred-quorum.ts';

/** How often delayed messages are checked. Each check sends the appends that carry only a commit index or still have uncommitted entries. */
const checkMs = 3;
/** The longest delay for a follower's appends. A longer delay would save little, because a check is very cheap. */
const maxDelayMs = 20;
const maxHeldBytes = 64 * 1024;

export interface OutboxOptions {
  readonly clock: Clock;
  readonly send: (to: MemberId, messages: readonly Message[]) => void;
  /** Whether another member waits for the result of a forwarded proposal. */
  readonly isAwaited: () => boolean;
  readonly status: () => CoreStatus;
}

interface Held {
  readonly messages: Message[];
  readonly sinceMs: number;
  bytes: number;
}

interface Group {
  readonly to: MemberId;
  readonly messages: Message[];
}

const hasNoEntries = ({ type, entries }: Message): boolean => type === 'MsgApp' && entries?.length === 0;

export class Outbox {
  readonly #options: OutboxOptions;
  readonly #preferredQuorum = new PreferredQuorum();
  readonly #held = new Map<MemberId, Held>();
  /** The highest index among the delayed entries at the last check. */
  #lastIndex = 0;
  /** Each member's oldest unconfirmed append: its last index, and when it was sent. */
  readonly #unconfirmed = new Map<MemberId, { readonly index: number; readonly sinceMs: number }>();
  /** Set while there are delayed messages. */
  #timer: Timer | undefined;
  /**
   * The members whose appends may be delayed, cached at the last check. Computing them for each entry would cost more than
   * sending the entry.
   */
  #deferrable: ReadonlySet<MemberId> | undefined;

  constructor(options: OutboxOptions) {
    this.#options = options;
  }

  /** Sends or delays the messages. On the leader, `firstNew` is the index of the first entry that it is writing to disk. */
  send(messages: readonly Message[], firstNew?: number): void {
    if (messages.length === 0) return;
    const groups: Group[] = [];
    const mayHold = !this.#options.isAwaited();
    for (const message of messages) {
      const { to } = message;
      const group = groups.find((known) => known.to === to);
      if (group !== undefined) addTo(group.messages, message);
      else if (mayHold && (hasNoEntries(message) || this.#isDeferrable(message, firstNew)))
        this.#hold(message);
      else groups.push({ to, messages: this.#take(to, message) });
    }
    for (const { to, messages: group } of groups) this.#deliver(to, group);
  }

  /** Notes a message received from another member. */
  heard({ type, from, index }: Message): void {
    const unconfirmed = this.#unconfirmed.get(from);
    if (unconfirmed === undefined || type !== 'MsgAppResp' || (index ?? 0) < unconfirmed.index) return;
    this.#unconfirmed.delete(from);
    this.#preferredQuorum.responded(from, this.#options.clock.monotonicMs() - unconfirmed.sinceMs);
  }

  #deliver(to: MemberId, messages: readonly Message[]): void {
    const { entries, index } = messages.at(-1)!;
    if (entries !== undefined && entries.length > 0 && !this.#unconfirmed.has(to)) {
      this.#unconfirmed.set(to, {
        index: index! + entries.length,
        sinceMs: this.#options.clock.monotonicMs(),
      });
    }
    this.#options.send(to, messages);
  }

  /** Whether the append may be delayed: its receiver must lack only the newest entries, and must not be needed for a majority. */
  #isDeferrable({ type, to, index }: Message, firstNew: number | undefined): boolean {
    if (firstNew === undefined || type !== 'MsgApp' || index! < firstNew - 1) return false;
    if (this.#timer === undefined) this.#deferrable = undefined;
    this.#deferrable ??= this.#preferredQuorum.deferrable(this.#options.status());
    return this.#deferrable.has(to);
  }

  /** Sends all delayed messages. */
  flush(): void {
    this.#timer?.cancel();
    this.#timer = undefined;
    for (const to of [...this.#held.keys()]) this.#release(to);
  }

  #hold(message: Message): void {
    const { clock } = this.#options;
    const { to } = message;
    let held = this.#held.get(to);
    if (held === undefined) {
      held = { messages: [], sinceMs: clock.monotonicMs(), bytes: 0 };
      this.#held.set(to, held);
    }
    dropCommitNotice(held.messages);
    held.messages.push(message);
    held.bytes += sizeOfMessage(message);
    if (held.bytes > maxHeldBytes) this.#release(to);
    else this.#timer ??= clock.after(checkMs, () => this.#check());
  }

  /** Removes and returns the delayed messages for `to`, followed by `next`. */
  #take(to: MemberId, next: Message): Message[] {
    const held = this.#held.get(to);
    if (held === undefined) return [next];
    this.#held.delete(to);
    if (next.type === 'MsgApp') dropCommitNotice(held.messages);
    held.messages.push(next);
    return held.messages;
  }

  #release(to: MemberId): void {
    const held = this.#held.get(to);
    this.#held.delete(to);
    if (held !== undefined) this.#deliver(to, held.messages);
  }

  #check(): void {
    this.#timer = undefined;
    this.#deferrable = undefined;
    const { clock, status } = this.#options;
    const nowMs = clock.monotonicMs();
    const group = status();
    // An entry that has stayed uncommitted since the last check is sent to all members.
    const isOverdue = group.commit < this.#lastIndex;
    if (isOverdue) this.#preferredQuorum.overdue(group, this.#lastIndex);
    this.#lastIndex = 0;
    let nextMs = checkMs;
    for (const [to, { messages, sinceMs }] of this.#held) {
      const append = messages.findLast((message) => !hasNoEntries(message));
      if (append !== undefined)
        this.#lastIndex = Math.max(this.#lastIndex, append.index! + append.entries!.length);
      const leftMs = sinceMs + checkMs - nowMs;
      // Recompute the remaining time, because timers are inexact and this timer may have been set for another member's messages.
      if (leftMs > 0.5) nextMs = Math.min(nextMs, leftMs);
      else if (append === undefined || isOverdue || nowMs - sinceMs >= maxDelayMs) this.#release(to);
    }
    if (this.#held.size > 0) this.#timer = clock.after(nextMs, () => this.#check());
  }
}

/** Adds a message to the queue. If several ticks at once produce several heartbeats, only the last heartbeat is kept. */
function addTo(messages: Message[], next: Message): void {
  const last = messages.length - 1;
  if (isPlainHeartbeat(next) && isPlainHeartbeat(messages[last]!)) messages[last] = next;
  else messages.push(next);
}

/** Whether the message is a heartbeat without a context. A context means that a read waits for the heartbeat's response. */
function isPlainHeartbeat({ type, context }: Message): boolean {
  return type === 'MsgHeartbeat' && !context?.length;
}

/** Removes the last message if it carries only a commit index, because the next append carries that index too. */
function dropCommitNotice(messages: Message[]): void {
  const last = messages.at(-1);
  if (last !== undefined && hasNoEntries(last)) messages.pop();
}
