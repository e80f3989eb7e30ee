/**
 * Derives Docker's swarm events from a log entry's changes, and keeps the latest events. Events are created when an entry is
 * applied and are part of the snapshot, so every manager reports the same events.
 */
import type { Labels } from '../../proto/objects/objects.ts';
import type { ClusterEvent, StoreEvent } from '../model/store-event.ts';
import { type Kind, nameOf, type ObjectOf, tables } from '../model/tables.ts';

/** How many events are kept. Docker's engine keeps 256. */
export const keptEvents = 1_024;

/** The last events, oldest first. */
export class EventLog {
  #events: ClusterEvent[] = [];

  add(events: readonly ClusterEvent[]): void {
    if (events.length === 0) return;
    this.#events.push(...events);
    // Truncates only occasionally, because truncating copies all kept events.
    if (this.#events.length >= 2 * keptEvents) this.#events = this.#events.slice(-keptEvents);
  }

  /** Events in the order in which they happened. */
  list(): readonly ClusterEvent[] {
    return this.#events.length > keptEvents ? this.#events.slice(-keptEvents) : this.#events;
  }
}

/** Returns the events that clients receive for an entry, in order. `now` is the entry's time in ms since the epoch. */
export function clusterEvents(index: number, now: number, events: readonly StoreEvent[]): ClusterEvent[] {
  const all: ClusterEvent[] = [];
  for (const { kind, op, object, previous } of events) {
    const attributes = attributesOf(kind, object, op === 'update' ? previous : undefined);
    if (!attributes) continue;
    const labels = (object as { Spec?: { Labels?: Labels } }).Spec?.Labels ?? {};
    all.push({ index, timeMs: now, type: kind, action: op, id: object.ID, attributes, labels });
  }
  return all;
}

/** Returns undefined when clients receive no event for this change. */
function attributesOf<K extends Kind>(kind: K, object: ObjectOf[K], previous: ObjectOf[K] | undefined) {
  const { events } = tables[kind];
  if (!events) return undefined;
  const changes = previous ? events(previous, object) : {};
  return changes && { name: nameOf(kind, object) ?? '', ...changes };
}
