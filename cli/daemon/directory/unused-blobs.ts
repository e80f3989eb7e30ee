/**
 * Removes the image blobs a week after the node has stopped being a manager. The delay protects the blobs in case they are the last copy, for example if
 * the node was demoted while down, or left by mistake.
 */
import { existsSync } from 'node:fs';
import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { replaceFile } from '../../../proto/runtime/durable-file.ts';
import { messageOf } from '../../../proto/runtime/errors.ts';
import type { Clock, Log } from '../../../proto/runtime/runtime.ts';
import { holdsLog, statePaths } from './stored-state.ts';

const keptMs = 7 * 24 * 3_600_000;
const intervalMs = 3_600_000;

/** Checks immediately and then every hour. */
export function watchUnusedBlobs(dataDir: string, clock: Clock, log: Log): void {
  removeUnusedBlobs(dataDir, clock.now()).catch((error) =>
    log.warn(
      { reason: messageOf(error) },
      'could not remove the image layers that this node stored while it was a manager',
    ),
  );
  clock.after(intervalMs, () => watchUnusedBlobs(dataDir, clock, log));
}

export async function removeUnusedBlobs(dataDir: string, nowMs: number): Promise<void> {
  const { blobs } = statePaths(dataDir);
  if (!existsSync(blobs)) return;
  const marker = join(blobs, 'unused-since');
  if (holdsLog(dataDir)) return rm(marker, { force: true });
  const sinceMs = Date.parse(await readFile(marker, 'utf8').catch(() => ''));
  // Restart the one-week wait if the stored time is missing, damaged or in the future.
  if (!(sinceMs <= nowMs)) await replaceFile(marker, new Date(nowMs).toISOString());
  else if (nowMs - sinceMs >= keptMs) await rm(blobs, { recursive: true, force: true });
}
