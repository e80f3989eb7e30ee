/** Finds out what a backup target's directory is on this node. A child process does that, because a network share may hang. */
import { isShoalError } from '../../proto/runtime/errors.ts';
import { runProgram } from '../../proto/runtime/run-program.ts';
import { type Clock, withTimeout } from '../../proto/runtime/runtime.ts';
import type { TargetDirectory } from '../../proto/volumes/requests.ts';
import { isOnNetwork, mountTable } from './mount-table.ts';

/** This is shorter than the time that the managers wait for the answer. */
const timeoutMs = 15_000;
/** Entering the directory also makes an automounter mount the share. */
const printRealPath = 'cd "$0" && pwd -P';
/** A full or read-only target still shows the marks of earlier tests. */
const markAndList = 'cd "$0" && mkdir -p .shoal-nodes && touch ".shoal-nodes/$1"; ls "$0/.shoal-nodes"';

export async function examineTarget(path: string, nodeId: string, clock: Clock): Promise<TargetDirectory> {
  const examine = async (signal: AbortSignal): Promise<TargetDirectory> => {
    const shell = (script: string) => runProgram(['/bin/sh', '-c', script, path, nodeId], { clock, signal });
    const { status, stdout } = await shell(printRealPath);
    if (status !== 0) return { kind: 'missing' };
    if (isOnNetwork(await mountTable(), stdout.trim())) return { kind: 'network' };
    return { kind: 'local', marks: (await shell(markAndList)).stdout.split('\n').filter(Boolean) };
  };
  try {
    return await withTimeout({ clock }, timeoutMs, `${path} does not answer`, examine);
  } catch (error) {
    if (isShoalError(error, 'timeout')) return { kind: 'missing' };
    throw error;
  }
}
