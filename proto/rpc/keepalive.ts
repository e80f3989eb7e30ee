import type { Http2Session } from 'node:http2';
import type { Clock, Timer } from '../runtime/runtime.ts';

/** The keepalive times that a connection uses to detect that its peer is gone. */
export interface Keepalive {
  /** After this time without data a ping is sent. */
  readonly timeMs: number;
  /** The connection is closed when the ping is not answered within this time. */
  readonly timeoutMs: number;
}

/** These times detect within 2 s that a peer has lost power. */
export const defaultKeepalive: Keepalive = { timeMs: 1_000, timeoutMs: 1_000 };

/**
 * These times are long, so that an agent keeps its connection to a manager whose event loop is busy. A new connection costs that
 * manager a TLS handshake and a registration. Heartbeats detect a dead manager soon enough, and a thousand agents that ping every
 * second would use a tenth of a processor.
 */
export const agentKeepalive: Keepalive = { timeMs: 120_000, timeoutMs: 20_000 };

/**
 * The keepalive of the side that accepts a connection. On a link, the other side sends the pings, so these times only prevent an
 * endless wait.
 */
export const acceptedKeepalive: Keepalive = { timeMs: 10_000, timeoutMs: 5_000 };

/** The length of one timing step. A pause of the event loop counts as a single step, however long it lasts. */
const stepMs = 1_000;

/**
 * Returns a listener for accepted HTTP/2 connections, which closes a connection when its silent client doesn't answer a ping. grpc-js's own pings are
 * not used. They would also close connections when this process is too busy to read the answers, and the reconnections would add to its load.
 */
export function pingSilentClients(
  clock: Pick<Clock, 'after'>,
  timeoutFactor = () => 1,
): (session: Http2Session) => void {
  const { timeMs, timeoutMs } = acceptedKeepalive;
  const clients = new Map<Http2Session, { bytesRead: number; silentMs: number }>();
  let timer: Timer | undefined;
  const step = (): void => {
    timer = clock.after(stepMs, step);
    for (const [session, client] of clients) {
      if (session.destroyed) continue;
      const { bytesRead } = session.socket;
      client.silentMs = bytesRead === client.bytesRead ? client.silentMs + stepMs : 0;
      client.bytesRead = bytesRead;
      if (client.silentMs === timeMs) session.ping(() => {});
      else if (client.silentMs >= (timeMs + timeoutMs) * timeoutFactor()) session.destroy();
    }
  };
  return (session) => {
    if (clients.size === 0) timer = clock.after(stepMs, step);
    clients.set(session, { bytesRead: 0, silentMs: 0 });
    session.once('close', () => {
      clients.delete(session);
      if (clients.size === 0) timer?.cancel();
    });
  };
}
