/**
 * Removes the blobs of images a week after the node has ceased to be a manager. They may be the last copy: when the node was
 * down while it was demoted, or has left by mistake.
 */
import { existsSync } from 'node:fs';
import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { replaceFile } from '../../../proto/runtime/durable-file.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Clock, Log } from '../../../proto/runtime/runtime.ts';
import { directoriesOf, holdsLog } from './stored-state.ts';

const keptMs = 7 * 24 * 3_600_000;
const intervalMs = 3_600_000;

/** Looks now, and from then on every hour. */
export function watchUnusedBlobs(dataDir: string, clock: Clock, log: Log): void {
  removeUnusedBlobs(dataDir, clock.now()).catch((error) =>
    log.warn(
      { reason: messageOf(error) },
      'the layers that this node kept as a manager could not be removed',
    ),
  );
  clock.after(intervalMs, () => watchUnusedBlobs(dataDir, clock, log));
}

export async function removeUnusedBlobs(dataDir: string, nowMs: number): Promise<void> {
  const { blobs } = directoriesOf(dataDir);
  if (!existsSync(blobs)) return;
  const marker = join(blobs, 'unused-since');
  if (holdsLog(dataDir)) return rm(marker, { force: true });
  const sinceMs = Date.parse(await readFile(marker, 'utf8').catch(() => ''));
  // A time that is missing, damaged or in the future starts the week again.
  if (!(sinceMs <= nowMs)) await replaceFile(marker, new Date(nowMs).toISOString());
  else if (nowMs - sinceMs >= keptMs) await rm(blobs, { recursive: true, force: true });
}
