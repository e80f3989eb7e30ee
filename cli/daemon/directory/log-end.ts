/**
 * Detects a Raft log that was truncated while its manager was stopped, for example by an incomplete copy. The log can't distinguish this from a write
 * interrupted by a power failure, so the manager would start without some acknowledged changes.
 */
import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { damageRecoverySteps, segmentNumber } from '../../../manager/raft/log/segment.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { readRebuildableJsonFile, writeJsonFile } from '../../../proto/runtime/json-file.ts';
import type { Log } from '../../../proto/runtime/runtime.ts';
import { logFilesIn } from './stored-state.ts';

const endFile = 'end-of-log.json';

/** The log's last segment, and its length without the preallocated zeros. */
type LogEnd = { readonly segment: string; readonly bytes: number };

/** Records where the log in the directory `raft` ends. The manager must have stopped. */
export async function recordLogEnd(raft: string): Promise<void> {
  const end = await logEndIn(raft);
  if (end) await writeJsonFile(join(raft, endFile), end);
}

/** Throws 'corrupted' when the log is shorter than its recorded length. */
export async function requireWholeLog(raft: string, log: Log): Promise<void> {
  const path = join(raft, endFile);
  const was = await readRebuildableJsonFile<LogEnd>(path, log, 'the length of the Raft log is not checked');
  const now = was && (await logEndIn(raft));
  if (was && now && (now.segment === was.segment ? now.bytes < was.bytes : now.segment < was.segment)) {
    throw new ShoalError(
      'corrupted',
      `the Raft log is damaged: ${join(raft, was.segment)} is missing or shorter than when this manager stopped. ${damageRecoverySteps}. As a last resort on the only manager, delete ${path} to start without the lost changes`,
    );
  }
}

/** Call this once the manager runs. The recorded end is then outdated, because opening the log removes any interrupted write. */
export function forgetLogEnd(raft: string): Promise<void> {
  return rm(join(raft, endFile), { force: true });
}

async function logEndIn(raft: string): Promise<LogEnd | undefined> {
  const segment = logFilesIn(raft).findLast((name) => segmentNumber(name) !== undefined);
  if (segment === undefined) return undefined;
  const content = await readFile(join(raft, segment));
  return { segment, bytes: content.findLastIndex((byte) => byte !== 0) + 1 };
}
