/** Records that a node has sent a value in a wrong form, so that the list of problems names the node. */
import type { NodeId } from '../../proto/objects/ids.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { ComponentOptions } from '../model/component-options.ts';
import { timestamp } from '../model/stored-time.ts';

/** A node can send any number of wrong reports, and each record is a log entry. */
const recordEveryMs = 600_000;

export class RefusalRecorder {
  readonly #options: ComponentOptions;
  readonly #recordedAtMs = new Map<NodeId, number>();

  constructor(options: ComponentOptions) {
    this.#options = options;
  }

  record(id: NodeId, Field: string): void {
    const { store, propose, clock, log } = this.#options;
    const nowMs = clock.monotonicMs();
    if (!store.get('node', id) || nowMs - (this.#recordedAtMs.get(id) ?? -Infinity) < recordEveryMs) return;
    this.#recordedAtMs.set(id, nowMs);
    log.warn({ node: id, field: Field }, 'a node has reported a value in a wrong form, which is ignored');
    const fields = { RefusedReport: { Field, At: timestamp(clock.now()) } };
    propose([{ op: 'merge', kind: 'node', id, fields }]).catch((error: unknown) =>
      log.debug({ node: id, error: messageOf(error) }, "can't record the wrong report"),
    );
  }
}
