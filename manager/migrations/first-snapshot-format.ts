/** Reads the snapshots of release 0.1.0, which are a single MessagePack map. Its field `tables` has a list of objects for each kind. Pure. */
import type { AnyObject } from '../model/tables.ts';

export const firstSnapshotFormat = 1;

interface Reader {
  mapHead(): number;
  arrayHead(): number;
  value(): unknown;
  values(count: number): unknown[];
}

/** Yields the objects of the field `tables`, at most `pageObjects` at a time. All bytes must have arrived. */
export function* tablesOfFirstFormat(
  reader: Reader,
  pageObjects: number,
): Generator<{ name: unknown; objects: AnyObject[] }, void> {
  for (let tables = reader.mapHead(); tables > 0; tables -= 1) {
    const name = reader.value();
    for (let left = reader.arrayHead(); left > 0; left -= pageObjects)
      yield { name, objects: reader.values(Math.min(left, pageObjects)) as AnyObject[] };
  }
}
