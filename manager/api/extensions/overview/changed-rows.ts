/** Tracks which rows of the overview still have to be sent to one client. Pure. */

import type { OverviewMessage, RowKind, Rows } from '../../../../proto/api/overview.ts';
import type { Problem } from '../../../../proto/api/problems.ts';
import { sameValue } from '../../../../proto/objects/spec-normalization.ts';
import { changesRoutes } from '../../../model/routes/route-events.ts';
import type { Commit } from '../../../model/store-event.ts';
import type { View } from '../../../model/view.ts';
import { buildRow, rowKinds } from './rows.ts';

/** Building a batch of this many rows takes a few milliseconds. */
const batchSize = 500;

export class ChangedRows {
  readonly #view: View;
  #outdated = new Map<string, RowKind>();
  /** The last reason text of each row. A reason can change while its object stays the same, because of time or other objects. */
  readonly #reasons = new Map<string, { readonly kind: RowKind; readonly text: string }>();
  readonly #readProblems: () => readonly Problem[];
  #problems: readonly Problem[];
  #sentProblems: readonly Problem[] | undefined;

  /** Initially, all rows are marked for sending. */
  constructor(view: View, problems: () => readonly Problem[]) {
    this.#readProblems = problems;
    this.#problems = problems();
    this.#view = view;
    for (const kind of rowKinds) for (const { ID } of view.list(kind)) this.#outdated.set(ID, kind);
  }

  get isEmpty(): boolean {
    return this.#outdated.size === 0;
  }

  note({ events }: Extract<Commit, { kind: 'changed' }>): void {
    // A route's row shows what it inherits from the routes of other services.
    if (events.some(changesRoutes)) this.#noteServices('routes', 'true');
    for (const { kind, op, object } of events) {
      if (rowKinds.includes(kind as RowKind)) this.#outdated.set(object.ID, kind as RowKind);
      // When a service moves into the stack of a user who is limited to stacks, that user sees the service and its tasks as new.
      const affectsTasks = kind === 'node' || (kind === 'service' && op === 'create');
      const tasks = kind === 'task' ? [object] : affectsTasks ? this.#view.find('task', kind, object.ID) : [];
      for (const { ID, ServiceID } of tasks) this.#outdated.set(ID, 'task').set(ServiceID, 'service');
      if (kind === 'certificate') this.#noteServices('routeHost', object.ID);
      if (kind === 'cluster') this.#noteServices('routes', 'true');
    }
  }

  #noteServices(index: string, key: string): void {
    for (const { ID } of this.#view.find('service', index, key)) this.#outdated.set(ID, 'service');
  }

  /** Checks whether the reasons of one batch of rows have changed, starting with the least recently checked rows. */
  checkReasons(now: number): void {
    for (const [id, reason] of [...this.#reasons].slice(0, batchSize)) {
      this.#reasons.delete(id);
      if (reasonIn(buildRow(this.#view, reason.kind, id, now)) === reason.text) this.#reasons.set(id, reason);
      else this.#outdated.set(id, reason.kind);
    }
  }

  checkProblems(): void {
    this.#problems = this.#readProblems();
  }

  /** Yields at least one message. Changes that are recorded during the iteration are left for the next call. */
  *take(now: number): Generator<OverviewMessage> {
    const outdated = [...this.#outdated];
    this.#outdated = new Map();
    for (let start = 0; start === 0 || start < outdated.length; start += batchSize) {
      const message: OverviewMessage = {
        Changed: {},
        Removed: {},
        ...this.#takeProblems(),
        More: start + batchSize < outdated.length,
      };
      for (const [id, kind] of outdated.slice(start, start + batchSize)) {
        const row = buildRow(this.#view, kind, id, now);
        const lists: Partial<Record<RowKind, unknown[]>> = row ? message.Changed : message.Removed;
        lists[kind] ??= [];
        lists[kind].push(row ?? id);
        const text = reasonIn(row);
        if (text) this.#reasons.set(id, { kind, text });
        else this.#reasons.delete(id);
      }
      yield message;
    }
  }

  #takeProblems(): Pick<OverviewMessage, 'Problems'> {
    const [sent, Problems] = [this.#sentProblems, this.#problems];
    this.#sentProblems = Problems;
    return sent === Problems || sameValue(sent, Problems) ? {} : { Problems };
  }
}

function reasonIn(row: Rows[RowKind] | null): string | undefined {
  return row && 'Reason' in row ? row.Reason : undefined;
}
