/**
 * Frees the buffers of bulk data early. Sockets and pipes allocate a buffer outside of V8's heap for each read. V8 lets about 100 MB of these buffers
 * pile up and then collects the whole heap. Collecting only the young generation also frees them, and takes about a millisecond.
 */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

type Collect = (options?: { type: 'minor' }) => void;

let collect: Collect | undefined;
let uncollectedBytes = 0;
let collectEveryBytes = 8 * 2 ** 20;
let collections = 0;
let fullEvery = Number.POSITIVE_INFINITY;

/** For a program with a small heap, in which memory matters more than throughput. */
export function limitDeadBytes(bytes: number): void {
  collectEveryBytes = bytes;
  // A buffer that waits for a slow reader during two collections moves to the old generation.
  fullEvery = 32;
}

/** Counts bytes that were read only to be forwarded, and are therefore garbage. */
export function countDeadBytes(bytes: number): void {
  uncollectedBytes += bytes;
  if (uncollectedBytes < collectEveryBytes) return;
  uncollectedBytes = 0;
  collect ??= collectorOfV8();
  collections += 1;
  if (collections % fullEvery === 0) collect();
  else collect({ type: 'minor' });
}

/** Only contexts that are created while V8's flag is set have `gc`. If `gc` is unavailable, V8 just frees the buffers later. */
function collectorOfV8(): Collect {
  setFlagsFromString('--expose-gc');
  const gc = runInNewContext('globalThis.gc') as Collect | undefined;
  setFlagsFromString('--no-expose-gc');
  return gc ?? (() => {});
}
