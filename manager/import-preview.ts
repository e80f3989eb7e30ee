/** Tries imports on a new cluster in memory, so that a client learns what managers would refuse before any manager exists. */

import type { ImportBody, ImportSummary } from '../proto/api/stacks.ts';
import { newId } from '../proto/objects/ids.ts';
import type { Clock, Random } from '../proto/runtime/runtime.ts';
import { decideImport } from './api/extensions/imports.ts';
import { bootstrapCluster } from './ca/bootstrap.ts';
import { Store } from './store/store.ts';

export async function importPreview(
  clock: Clock,
  random: Random,
): Promise<(body: ImportBody) => ImportSummary> {
  const store = new Store();
  store.applyEntry(1, { now: clock.now(), changes: (await bootstrapCluster({ clock, random })).changes });
  return (body) => decideImport(store, body, clock.now(), () => newId(random)).summary;
}
