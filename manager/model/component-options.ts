/** The options that a manager's components share. */
import type { ClockAndLog } from '../../proto/runtime/runtime.ts';
import type { Propose } from './change.ts';
import type { Commit } from './store-event.ts';
import type { View } from './view.ts';

export type WatchedView = View & { onCommit(listener: (commit: Commit) => void): () => void };

export interface ComponentOptions<Store extends View = View> extends ClockAndLog {
  readonly store: Store;
  readonly propose: Propose;
}
