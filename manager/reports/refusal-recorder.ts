/** Records that a node has sent a value in a wrong form, so that the list of problems names the node. */
import type { NodeId } from '../../proto/objects/ids.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { ComponentOptions } from '../model/component-options.ts';
import { timestamp } from '../model/stored-time.ts';
import { sessionPath } from './reports.ts';

/** A node can send any number of wrong reports, and each record is a log entry. */
const recordEveryMs = 600_000;

export class RefusalRecorder {
  readonly #options: ComponentOptions;
  readonly #recordedAtMs = new Map<NodeId, number>();

  constructor(options: ComponentOptions) {
    this.#options = options;
  }

  /** `refusedField` is undefined for a report without a wrong value. A new session ends the problem, because the node then reports everything again. */
  onReport(id: NodeId, methodPath: string, refusedField: string | undefined): void {
    const { store, clock, log } = this.#options;
    const node = store.get('node', id);
    if (!node) return;
    if (refusedField === undefined) {
      if (methodPath !== sessionPath || !node.RefusedReport) return;
      this.#recordedAtMs.delete(id);
      this.#store(id, null);
      return;
    }
    const nowMs = clock.monotonicMs();
    if (nowMs - (this.#recordedAtMs.get(id) ?? -Infinity) < recordEveryMs) return;
    this.#recordedAtMs.set(id, nowMs);
    log.warn(
      { node: id, method: methodPath, field: refusedField },
      'a node has reported a value in a wrong form',
    );
    this.#store(id, { Field: refusedField, At: timestamp(clock.now()) });
  }

  #store(id: NodeId, RefusedReport: { Field: string; At: string } | null): void {
    const { propose, log } = this.#options;
    propose([{ op: 'merge', kind: 'node', id, fields: { RefusedReport } }]).catch((error: unknown) =>
      log.debug({ node: id, error: messageOf(error) }, "can't record the wrong report"),
    );
  }
}
