/** Runs the user's dump command in a task. Its output goes to a file first, so that only a complete dump is uploaded. */
import { mkdir, open } from 'node:fs/promises';
import { join } from 'node:path';
import type { ExecCommand } from '../../../proto/engine/exec-command.ts';
import { frames, streamNumbers } from '../../../proto/engine/stream-frames.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { poll, withTimeout } from '../../../proto/runtime/runtime.ts';
import { quotedOutput } from '../../../proto/syntax/program-output.ts';
import { dumpFile } from '../../../proto/volumes/backup-requests.ts';
import type { VolumeContext } from '../handler-types.ts';
import { dataEntry, requireSpace } from './data-directories.ts';
import type { BackupContext } from './journal.ts';

const dumpTimeoutHours = 6;
const spaceCheckBytes = 16 * 1024 * 1024;
const stderrLength = 300;
/** After a command's output has ended, the engine needs a moment to report the exit code. */
const exitCodeRetryMs = 50;
const exitCodeWaitMs = 20_000;

/** Writes `_data/dump` in the directory `staging`, and returns its length. */
export async function stageDump(
  context: BackupContext,
  { command, containerId }: { readonly command: string; readonly containerId: string },
  staging: string,
): Promise<number> {
  const id = await context.engine.execs.create(containerId, shellCommand(command));
  const late = `the dump command did not end within ${dumpTimeoutHours} hours`;
  const { bytes, stderr } = await withTimeout(context, dumpTimeoutHours * 3_600_000, late, (signal) =>
    saveOutput({ ...context, signal }, id, join(staging, dataEntry)),
  );
  const exitCode = await waitForExitCode(context, id);
  if (exitCode === 0 && bytes > 0) return bytes;
  const what = exitCode === 0 ? 'wrote nothing to its standard output' : `exited with status ${exitCode}`;
  throw new ShoalError('failed-precondition', `the dump command ${what}${quotedOutput(stderr)}`);
}

export function shellCommand(command: string): ExecCommand {
  return {
    command: ['/bin/sh', '-c', command],
    ...{ env: [], user: '', workingDir: '', detachKeys: '' },
    ...{ stdin: false, stdout: true, stderr: true, tty: false, privileged: false },
  };
}

/** Appends `more` to `stderr`, and keeps only the end, because an error message shows no more than that. */
export function withStderr(stderr: string, more: string): string {
  return (stderr + more).slice(-stderrLength);
}

async function saveOutput({ engine, signal }: BackupContext, execId: string, directory: string) {
  await mkdir(directory, { mode: 0o755 });
  // The file is world-readable, so that a container running as any user can read the dump after a restore.
  const file = await open(join(directory, dumpFile), 'wx', 0o644);
  let bytes = 0;
  let checkedBytes = 0;
  let stderr = '';
  try {
    const stream = await engine.execs.start(execId, false);
    const stop = () => void stream.destroy();
    signal.addEventListener('abort', stop, { once: true });
    try {
      signal.throwIfAborted();
      for await (const { stream: number, data } of frames(stream)) {
        if (number !== streamNumbers.stdout) {
          stderr = withStderr(stderr, data.toString());
          continue;
        }
        if (bytes >= checkedBytes) {
          await requireSpace(directory, spaceCheckBytes, 'the rest of the dump');
          checkedBytes = bytes + spaceCheckBytes;
        }
        await file.writeFile(data);
        bytes += data.length;
      }
    } finally {
      stop();
    }
  } catch (error) {
    throw signal.aborted ? signal.reason : error;
  } finally {
    await file.close();
  }
  signal.throwIfAborted();
  return { bytes, stderr: stderr.trim().replaceAll('\n', '; ') };
}

export async function waitForExitCode({ engine, clock }: VolumeContext, execId: string): Promise<number> {
  const pace = { clock, everyMs: exitCodeRetryMs, timeoutMs: exitCodeWaitMs };
  const { isRunning, exitCode } = await poll(
    pace,
    () => engine.execs.inspect(execId),
    (state) => !state.isRunning,
  );
  if (!isRunning) return exitCode;
  throw new ShoalError('unavailable', 'the output of the command ended while the command was still running');
}
