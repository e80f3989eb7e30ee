/** The filtered view of the store that handlers get when the caller is not an admin. */
import type { Caller } from '../../../proto/objects/access.ts';
import { isVisibleEvent, visibleObject } from '../../model/access/visibility.ts';
import type { Commit, StoreEvent } from '../../model/store-event.ts';
import { type Kind, type ObjectOf, tables } from '../../model/tables.ts';
import { watchCommits } from '../../store/watch-queue.ts';
import type { ApiStore } from '../api-host.ts';

/**
 * With the purpose `changing`, only confidential kinds are filtered, because names, ports and subnets must be checked against all objects. Confidential
 * kinds stay hidden so that a plan can't confirm a guess of another stack's secret.
 */
export function filteredStore(store: ApiStore, caller: Caller, purpose: 'reading' | 'changing'): ApiStore {
  const shown = <K extends Kind>(kind: K, object: ObjectOf[K] | undefined): ObjectOf[K] | undefined => {
    if (!object || (purpose === 'changing' && !tables[kind].access.isConfidential)) return object;
    return visibleObject(store, caller, kind, object);
  };
  const allShown = <K extends Kind>(kind: K, objects: readonly ObjectOf[K][]): ObjectOf[K][] =>
    objects.map((object) => shown(kind, object)).filter((object) => object !== undefined);
  const shownEvent = (event: StoreEvent): StoreEvent[] => {
    const { kind, op } = event;
    const [object, previous] = [shown(kind, event.object), shown(kind, event.previous)];
    if (object)
      return [(previous ? { kind, op, object, previous } : { kind, op: 'create', object }) as StoreEvent];
    return previous ? [{ kind, op: 'remove', object: previous, previous } as StoreEvent] : [];
  };
  const shownCommit = (commit: Commit): Commit => {
    if (commit.kind === 'restored') return commit;
    const swarmEvents = commit.swarmEvents.filter((event) => isVisibleEvent(caller, event));
    return { ...commit, events: commit.events.flatMap(shownEvent), swarmEvents };
  };
  const onCommit: ApiStore['onCommit'] = (listener) =>
    store.onCommit((commit) => listener(shownCommit(commit)));
  return {
    get index() {
      return store.index;
    },
    get claims() {
      return store.claims;
    },
    get: (kind, id) => shown(kind, store.get(kind, id)),
    list: (kind) => allShown(kind, store.list(kind)),
    count: (kind) => allShown(kind, store.list(kind)).length,
    find(kind, index, key) {
      const found = store.find(kind, index, key);
      // Only stackOfName and stackOfVolume use this index, to learn whether a stack without services has its names reserved.
      return kind === 'user' && index === 'stack' ? found : allShown(kind, found);
    },
    cluster: () => shown('cluster', store.cluster()),
    recentEvents: () => store.recentEvents().filter((event) => isVisibleEvent(caller, event)),
    auditRecords: () => [],
    onCommit,
    watch: (limit) => watchCommits({ onCommit }, limit),
  };
}
