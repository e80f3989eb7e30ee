/** Waits for a stream of any transport to drain. This is separate from the gRPC code, because API clients need it without gRPC. */
import type { EventEmitter } from 'node:events';

const drainEvents = ['drain', 'close', 'error', 'cancelled'] as const;

/** Resolves when the stream's buffer is empty again or the stream has ended; removes its listeners. */
export function waitForDrain(stream: EventEmitter): Promise<void> {
  return new Promise((resolve) => {
    const done = () => {
      for (const event of drainEvents) stream.off(event, done);
      resolve();
    };
    for (const event of drainEvents) stream.once(event, done);
  });
}
