/** Runs single jobs in worker threads. */
import { getPriority, setPriority } from 'node:os';
import { Worker } from 'node:worker_threads';

/** The `nice` value for low-priority threads. On Linux, each thread has its own value. */
const lowPriority = 10;

/**
 * Runs `module` (an import.meta.url) in a worker thread with `job` as its workerData, and resolves with the thread's first
 * message. Rejects when the thread throws or exits without a message.
 */
export function runInWorker<Outcome>(module: string, job: object, heapMegabytes: number): Promise<Outcome> {
  const thread = withUsualPriority(
    () =>
      new Worker(new URL(module), {
        workerData: job,
        resourceLimits: { maxOldGenerationSizeMb: heapMegabytes },
        execArgv: [],
      }),
  );
  return new Promise((resolve, reject) => {
    thread.once('message', resolve);
    thread.once('error', reject);
    // This handler has no effect after a message or an error.
    thread.once('exit', (code) =>
      reject(new Error(`a worker thread exited with code ${code} before it sent a result`)),
    );
  });
}

/** A new thread inherits its creator's priority, and the event loop usually runs at a raised priority (deploy/run-daemon). */
function withUsualPriority<T>(begin: () => T): T {
  const own = getPriority();
  if (own >= 0) return begin();
  setPriority(0);
  try {
    return begin();
  } finally {
    restorePriority(own);
  }
}

/** Restores the priority. If the process is not permitted to raise its priority again, it continues at normal priority. */
function restorePriority(priority: number): void {
  try {
    setPriority(priority);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ERR_SYSTEM_ERROR') throw error;
  }
}

/** Call this in a worker thread whose job is not urgent, so that the event loop has priority when the CPUs are busy. */
export function lowerThreadPriority(): void {
  setPriority(lowPriority);
}
