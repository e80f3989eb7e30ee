/** Tests that the store's Swarm events are the same on every manager, are limited in number, and survive a restart. */
import assert from 'node:assert/strict';
import { newMeta } from '../../../manager/model/change.ts';
import { keptEvents } from '../../../manager/store/event-log.ts';
import { Store } from '../../../manager/store/store.ts';
import { asId, type ConfigId } from '../../../proto/objects/ids.ts';
import type { Config } from '../../../proto/objects/objects.ts';

function config(name: string): Config {
  return { ...newMeta(asId<ConfigId>(`id-${name}`)), Spec: { Name: name, Labels: { a: 'b' }, Data: '' } };
}

function storeWith(count: number): Store {
  const store = new Store();
  for (let at = 1; at <= count; at++) {
    store.applyEntry(at, {
      now: at * 1000,
      changes: [{ op: 'create', kind: 'config', object: config(`c${at}`) }],
    });
  }
  return store;
}

describe('store: the event log', () => {
  it('keeps events in order, up to a limit', () => {
    for (const count of [3, keptEvents, keptEvents + 1, 2 * keptEvents + 5]) {
      const events = storeWith(count).recentEvents();
      assert.equal(events.length, Math.min(count, keptEvents));
      assert.equal(events.at(-1)?.attributes.name, `c${count}`);
      assert.equal(events[0]?.index, Math.max(1, count - keptEvents + 1));
    }
  });

  it('is part of the snapshot, so a manager that starts from a snapshot reports the same events', () => {
    const store = storeWith(7);
    const restored = new Store();
    restored.restore(7, store.snapshot());
    assert.deepEqual(restored.recentEvents(), store.recentEvents());
    assert.deepEqual(restored.recentEvents()[6], {
      index: 7,
      timeMs: 7000,
      type: 'config',
      action: 'create',
      id: 'id-c7',
      attributes: { name: 'c7' },
      labels: { a: 'b' },
    });
  });

  it('has no events for a log entry that the store refused', () => {
    const store = storeWith(1);
    store.applyEntry(2, { now: 2, changes: [{ op: 'create', kind: 'config', object: config('c1') }] });
    assert.equal(store.recentEvents().length, 1);
  });
});
