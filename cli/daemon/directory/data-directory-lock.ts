/**
 * Only one daemon may use a data directory. The daemon takes two locks, which leave no file and which the kernel releases however
 * the process exits:
 *
 * - flock(2) on the directory holds across network namespaces, for example against a daemon in a container.
 * - An abstract Unix socket holds within one network namespace. It also works
 * where the program `flock` is missing or the file system has no locks.
 */
import { spawnSync } from 'node:child_process';
import { closeSync, openSync, statSync } from 'node:fs';
import { createServer } from 'node:net';
import { messageOf, ShoalError } from '../../../proto/runtime/errors.ts';

const inUse = 'is in use by another shoald; stop that daemon, or choose another directory';

/** Takes the lock of `directory` until the process ends. Throws 'conflict' when another process has it. */
export async function lockDataDirectory(directory: string): Promise<void> {
  if (process.platform !== 'linux') return;
  await takeSocket(directory);
  takeFileLock(directory);
}

function takeSocket(directory: string): Promise<void> {
  const { dev, ino } = statSync(directory, { bigint: true });
  const server = createServer((socket) => socket.destroy());
  // The lock alone must not keep the process running.
  server.unref();
  return new Promise((resolve, reject) => {
    server.once('error', (error: NodeJS.ErrnoException) => {
      const reason = error.code === 'EADDRINUSE' ? inUse : `can't be locked: ${messageOf(error)}`;
      reject(new ShoalError('conflict', `--data-dir ${directory} ${reason}`, { cause: error }));
    });
    server.listen(`\0shoal-data-dir-${dev}-${ino}`, resolve);
  });
}

/**
 * Node has no flock(2), so the program `flock` locks a descriptor of this process. The lock lasts while the descriptor is
 * open, and the programs that the daemon starts later don't inherit it.
 */
function takeFileLock(directory: string): void {
  const descriptor = openSync(directory, 'r');
  const { status, stderr } = spawnSync('flock', ['-n', '3'], {
    stdio: ['ignore', 'ignore', 'pipe', descriptor],
  });
  if (status === 0) return;
  closeSync(descriptor);
  // BusyBox's flock exits with 1 after other errors too, but prints a message then.
  if (status === 1 && stderr.length === 0)
    throw new ShoalError('conflict', `--data-dir ${directory} ${inUse}`);
}
