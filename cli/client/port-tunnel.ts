/** Carries any number of TCP connections to a port of one task, over one exec session. proto/rpc/port-forwarding.ts describes the protocol. */
import type { ClientHttp2Session, Http2Stream } from 'node:http2';
import type { Duplex } from 'node:stream';
import { connectErrorHeader, sessionOptions, windowBytes } from '../../proto/rpc/port-forwarding.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import type { ApiClient } from './api-client.ts';
import { transportOver } from './http2-transport.ts';

/** A manager or node that loses power closes no connection. The tunnel ends when nothing has arrived during this many pings. */
const pingEveryMs = 3_000;
const mostSilentPings = 5;

export interface TunnelTarget {
  readonly taskId: string;
  /** The task's name, for use in messages. */
  readonly taskName: string;
  readonly port: number;
}

export class PortTunnel {
  readonly target: TunnelTarget;
  readonly #session: ClientHttp2Session;

  private constructor(target: TunnelTarget, session: ClientHttp2Session) {
    this.target = target;
    this.#session = session;
  }

  static async open(client: ApiClient, clock: Clock, target: TunnelTarget): Promise<PortTunnel> {
    // Loading node:http2 would slow down the start of every other command.
    const http2 = await import('node:http2');
    const { Id } = await client.post<{ Id: string }>(`/tasks/${target.taskId}/exec`, {
      ForwardPort: target.port,
    });
    const connection = await client.upgrade(`/exec/${Id}/start`, {});
    const transport = transportOver(connection, connection);
    const session = http2.connect('http://task', { ...sessionOptions, createConnection: () => transport });
    const lose = () =>
      session.destroy(new ShoalError('unavailable', `the connection to task ${target.taskName} was lost`));
    session.once('connect', () => session.setLocalWindowSize(windowBytes));
    // The streams report the session's errors.
    session.on('error', () => {}).once('close', () => connection.destroy());
    // After an orderly end of the session, streams may still hold data for slow readers.
    connection.on('error', lose).once('end', () => session.closed || lose());
    whenSilent(session, connection, clock, lose);
    return new PortTunnel(target, session);
  }

  /** Whether the tunnel accepts new connections. */
  get isOpen(): boolean {
    return !this.#session.closed && !this.#session.destroyed;
  }

  /** Resolves when the task has accepted a new connection. */
  connect(): Promise<Http2Stream> {
    const { taskName, port } = this.target;
    return new Promise((resolve, reject) => {
      const stream = this.#session.request({ ':method': 'CONNECT', ':authority': `localhost:${port}` });
      const fail = (message: string) => reject(new ShoalError('unavailable', message));
      stream.on('error', reject).once('close', () => fail(`task ${taskName} has ended`));
      stream.once('response', ({ [connectErrorHeader]: code }) => {
        if (code === undefined) return resolve(stream);
        if (code === 'ECONNREFUSED') fail(`nothing listens on port ${port} in task ${taskName}`);
        else fail(`can't connect to port ${port} in task ${taskName}: ${code}`);
        stream.close();
      });
    });
  }
}

/** Any data counts as an answer, because a ping may be queued behind a large transfer. */
function whenSilent(session: ClientHttp2Session, connection: Duplex, clock: Clock, action: () => void): void {
  let silentPings = 0;
  connection.on('data', () => {
    silentPings = 0;
  });
  const ping = (): void => {
    if (session.destroyed) return;
    if (silentPings === mostSilentPings) {
      action();
      return;
    }
    silentPings += 1;
    session.ping(() => {});
    clock.after(pingEveryMs, ping);
  };
  ping();
}
