/** The contents of a snapshot, regardless of its pieces: equal for equal stores, whose bytes may differ. */

import { createHash } from 'node:crypto';
import { Unpackr } from 'msgpackr';
import { featureVersionOf } from '../../../manager/model/feature-version.ts';
import { type AnyObject, type Kind, kinds } from '../../../manager/model/tables.ts';
import { SnapshotChunks, type SnapshotPart, snapshotParts } from '../../../manager/store/snapshot-format.ts';
import type { Store } from '../../../manager/store/store.ts';

const unpackr = new Unpackr({ useRecords: false });

export interface SnapshotContents {
  /** In order of creation. */
  readonly objects: Readonly<Record<Kind, readonly AnyObject[]>>;
  readonly rest: SnapshotPart | undefined;
}

export function contentsOf(snapshot: Uint8Array): SnapshotContents {
  const parts = [...snapshotParts(snapshot)];
  const objectsOf = (kind: Kind) =>
    parts.flatMap((part) => (part?.part === 'objects' && part.kind === kind ? part.objects : []));
  const objects = Object.fromEntries(kinds.map((kind) => [kind, objectsOf(kind)]));
  return { objects: objects as Record<Kind, AnyObject[]>, rest: parts.at(-1) };
}

/** A digest that is equal for snapshots with equal contents, and quick to compute. */
export function digestOf(snapshot: Uint8Array): string {
  const hash = createHash('sha1');
  unpackr.unpackMultiple(snapshot, (value: unknown) => {
    // A piece is a JSON array, wherever it was cut.
    if (value instanceof Uint8Array) hash.update(value.subarray(1, -1)).update(',');
    else hash.update(JSON.stringify(value));
  });
  return hash.digest('hex');
}

/** A snapshot encoded from the objects in `store`, without stored encoded forms. */
export function writtenAnew(store: Store): Uint8Array {
  const { rest } = contentsOf(store.snapshot());
  if (rest?.part !== 'rest' || !rest.claims) throw new Error('the snapshot has no end');
  const listed = (kind: Kind) => {
    const objects = store.list(kind) as AnyObject[];
    const run = { size: objects.length, encoded: undefined, values: () => objects, keepEncoded: () => {} };
    return objects.length > 0 ? [run] : [];
  };
  return Buffer.concat([
    ...new SnapshotChunks(store.index, featureVersionOf(store), listed, rest.events, rest.claims),
  ]);
}
