/** Reads a snapshot's contents, however it is split into pieces. Equal stores have equal contents, even if their bytes differ. */

import { createHash } from 'node:crypto';
import { Unpackr } from 'msgpackr';
import { featureVersionOf } from '../../../manager/model/feature-version.ts';
import { type AnyObject, type Kind, kinds } from '../../../manager/model/tables.ts';
import { SnapshotChunks, type SnapshotPart, snapshotParts } from '../../../manager/store/snapshot-format.ts';
import type { Store } from '../../../manager/store/store.ts';

const unpackr = new Unpackr({ useRecords: false });

export interface SnapshotContents {
  /** The objects of each kind, in order of creation. */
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

/** Returns a cheap digest that is the same for snapshots with equal contents. */
export function digestOf(snapshot: Uint8Array): string {
  const hash = createHash('sha1');
  unpackr.unpackMultiple(snapshot, (value: unknown) => {
    // Each piece is a JSON array. Dropping its brackets makes the digest independent of where the pieces were split.
    if (value instanceof Uint8Array) hash.update(value.subarray(1, -1)).update(',');
    else hash.update(JSON.stringify(value));
  });
  return hash.digest('hex');
}

/** Encodes a snapshot from the objects in `store`, without using their cached encodings. */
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
