/** Child processes that execute commands ("orders") from their parent one at a time, over Node's message channel. */
import type { ChildProcess } from 'node:child_process';
import { once } from 'node:events';

const boundMs = 600_000;

interface Answer {
  readonly value?: unknown;
  readonly failed?: string;
}

/** Sends `order` to `child` and returns the result. Rejects with the child's error, or when the child exits first. */
export async function ask<T>(child: ChildProcess, order: object): Promise<T> {
  const ended = new AbortController();
  const signal = AbortSignal.any([ended.signal, AbortSignal.timeout(boundMs)]);
  const end = (): void => ended.abort(new Error('the process ended'));
  child.once('exit', end);
  try {
    const answer = once(child, 'message', { signal });
    child.send(order);
    const [{ value, failed }] = (await answer) as [Answer];
    if (failed !== undefined) throw new Error(`${JSON.stringify(order).slice(0, 100)}: ${failed}`);
    return value as T;
  } finally {
    child.off('exit', end);
  }
}

/** Runs in the child: executes orders until the channel closes, and then exits. */
export function serveOrders<Order>(carryOut: (order: Order) => Promise<unknown>): void {
  process.on('message', (order: Order) => {
    carryOut(order).then(
      (value) => process.send?.({ value }),
      (error: unknown) => process.send?.({ failed: String(error) }),
    );
  });
  process.on('disconnect', () => process.exit(0));
}

/** Kills the process with SIGKILL, and waits until it has exited. */
export async function endProcess(child: ChildProcess): Promise<void> {
  if (child.exitCode !== null || child.signalCode !== null) return;
  const ended = once(child, 'exit');
  child.kill('SIGKILL');
  await ended;
}
