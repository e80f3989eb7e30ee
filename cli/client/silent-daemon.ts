/**
 * Notices a daemon that does not answer. systemd keeps the API's socket open while shoald starts or fails to start, so a
 * request neither fails nor gets a response.
 */
import type { ClientRequest } from 'node:http';
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';

/** A restart of the daemon usually takes less. */
const requestTimeoutMs = 2_000;
/** Longer than the daemon waits for its engine before it answers a ping. */
const pingTimeoutMs = 3_000;

/**
 * Calls `onSilent` if `request` has no response for some seconds and a ping has none either. The ping tells a daemon that
 * is not there from one that works on a long request.
 */
export function watchForSilence(
  request: ClientRequest,
  clock: Clock,
  startPing: () => ClientRequest,
  onSilent: () => void,
): void {
  let ping: ClientRequest | undefined;
  let timer: Timer = clock.after(requestTimeoutMs, () => {
    timer = clock.after(pingTimeoutMs, onSilent);
    ping = startPing().once('response', stop).on('error', stop);
    ping.end();
  });
  function stop(): void {
    timer.cancel();
    ping?.destroy();
  }
  request.prependOnceListener('response', stop).once('upgrade', stop).once('error', stop);
}
