/** Declares how the store handles volume records. */
import type { RemovedVolume, Volume } from '../../../proto/objects/objects.ts';
import { valueDifferences } from '../../../proto/objects/spec-diff.ts';
import { by, partOfStack, type StoredKind, some } from './kind.ts';

export const volume: StoredKind<Volume> = {
  ...partOfStack(),
  since: 2,
  indexes: {
    ...partOfStack<Volume>().indexes,
    node: by(['NodeID'], ({ NodeID }) => [NodeID]),
    /** Indexes volumes by the kind of their operation. */
    operation: by(['Operation'], ({ Operation }) => some(Operation?.Kind)),
    copies: by(['Copies'], ({ Copies }) => some(Copies?.toString())),
  },
  access: {
    ...partOfStack<Volume>().access,
    // The output of a dump may repeat its command, and is not in the task's log.
    redacted(object, role) {
      if (role !== 'view' || !object.Outcome?.Output) return object;
      const { Output: _output, ...Outcome } = object.Outcome;
      return { ...object, Outcome };
    },
  },
  // No events are emitted, because the event type `volume` is reserved for the engine's own events.
  events: false,
  audit: (before, after) => valueDifferences(auditedFields(before), auditedFields(after)),
};

export const removedVolume: StoredKind<RemovedVolume> = {
  ...partOfStack(),
  since: 3,
  uniqueName: false,
  events: false,
  audit: false,
};

function auditedFields({ Hostname, Generation, Operation }: Partial<Volume> = {}) {
  return { Node: Hostname, Generation, Operation: Operation?.Description };
}
