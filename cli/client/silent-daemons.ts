/** Notices a daemon that keeps a connection open, but does not answer. */
import type { ClientRequest } from 'node:http';
import type { Socket } from 'node:net';
import type { Clock, Timer } from '../../proto/runtime/runtime.ts';
import { realClock } from '../runtime.ts';

/** How long a request may go unanswered before the client pings the daemon. A daemon restart usually takes less time. */
const requestTimeoutMs = 2_000;
/** The timeout for a ping. It must be longer than the daemon's own wait for its engine during a ping. */
const pingTimeoutMs = 3_000;
/** A remote daemon counts as dead if its connection is silent between two checks, and a ping then fails. That takes at most 22 s. */
const livenessCheckMs = 5_000;
export const livenessTimeoutMs = 12_000;

/**
 * Calls `onSilent` if neither `request` nor a ping gets a response for some seconds. The ping distinguishes an absent daemon from
 * a daemon that is busy with a long request. While shoald starts or fails to start, systemd keeps the socket open, so requests
 * hang instead of failing.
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

/** Destroys the request's connection if it is silent and `check` rejects. An upgraded connection is watched until it closes. */
export function watchForDeath(request: ClientRequest, check: () => Promise<void>): void {
  request.once('socket', (socket: Socket) => {
    // A host that has rebooted answers pings, but resets the old connection only when it gets a packet of it.
    socket.setKeepAlive?.(true, livenessCheckMs);
    let timer: Timer | undefined;
    const stop = () => {
      timer?.cancel();
      timer = undefined;
    };
    const traffic = () => socket.bytesRead + socket.bytesWritten;
    const watch = () => {
      const before = traffic();
      timer = realClock.after(livenessCheckMs, async () => {
        const isSilent = () => timer !== undefined && traffic() === before;
        if (isSilent())
          await check().catch(
            () =>
              isSilent() && socket.destroy(new Error('it does not answer. Check its host and the firewall')),
          );
        if (timer) watch();
      });
    };
    watch();
    request.once('close', stop).prependOnceListener('upgrade', () => {
      request.off('close', stop);
      socket.once('close', stop);
    });
  });
}
