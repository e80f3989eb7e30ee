/**
 * The API's listeners: unix sockets for members of the engine's user group, and TCP for clients with a certificate. TCP always uses TLS, because full
 * API access means root access to all nodes. Some connections are hijacked, so a listener inspects a connection's first bytes before serving it as HTTP.
 */

import { chmodSync, chownSync, existsSync, readFileSync, rmSync, statSync, unlinkSync } from 'node:fs';
import http from 'node:http';
import net from 'node:net';
import type { Duplex } from 'node:stream';
import tls from 'node:tls';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import type { Log } from '../../proto/runtime/runtime.ts';
import type { ApiTls, TlsMaterial } from './access/api-tls.ts';
import { registerPeer } from './access/connections.ts';
import { refuseRequest } from './engine/engine-proxy.ts';
import { refuseConnection } from './engine/hijack.ts';
import { whenClosed } from './http/response-stream.ts';
import type { Api } from './server.ts';

const socketMode = 0o660;
const socketGroups = ['docker', 'shoal'];
const defaultTlsPort = 2376;
/** Registry credentials are sent in a header, which may be longer than Node's default limit of 16 KiB. */
const maxHeaderSize = 256 * 1024;
/** This timeout equals Docker's. It is long because a client may open a connection long before its first request. */
const headersTimeout = 300_000;
/** How long a refused client has to send its request and to read the reason. */
const refusedTimeoutMs = 10_000;

export interface ListenOptions {
  readonly log: Log;
  readonly tls?: TlsMaterial;
  /** Identifies the client of the unix socket at `path` for the audit log. Called at most once per connection. */
  readonly identify?: (connection: net.Socket, path: string) => Promise<string>;
  /**
   * File descriptors of sockets that the service manager keeps open, by path. Clients that connect during a restart are served by
   * the next daemon.
   */
  readonly inherited?: ReadonlyMap<string, number>;
}

/** All listeners of the API. */
export interface ApiListener {
  /** The listeners' addresses as configured, with port 0 replaced by the chosen port. */
  readonly addresses: readonly string[];
  /** Refuses new requests. Resolves once all write requests in progress have been answered, so that clients know the results. */
  finish(): Promise<void>;
  /** Closes all listeners and connections, and removes the socket files. */
  close(): Promise<void>;
}

/**
 * Serves `api` on every address: `unix:///path` or `tcp://host:port`. If an address can't be served, closes all listeners and rejects with a ShoalError
 * that gives the address and the reason.
 */
export async function listen(
  api: Api,
  addresses: readonly string[],
  options: ListenOptions,
): Promise<ApiListener> {
  const open: BoundListener[] = [];
  const close = async (): Promise<void> => {
    await Promise.all(open.splice(0).map((listener) => listener.close()));
  };
  try {
    for (const address of addresses) open.push(await openOne(api, address, options));
  } catch (error) {
    await close();
    throw error;
  }
  const bound = open.map(({ address }) => address);
  options.log.info({ addresses: bound }, 'listening for API requests');
  const finish = async (): Promise<void> => {
    await Promise.all(open.map((listener) => listener.finish()));
  };
  return { addresses: bound, finish, close };
}

interface BoundListener extends Omit<ApiListener, 'addresses'> {
  readonly address: string;
}

async function openOne(api: Api, address: string, options: ListenOptions): Promise<BoundListener> {
  const http = serveHttp(api);
  const unixPath = /^unix:\/\/(\/.+)$/.exec(address)?.[1];
  if (unixPath !== undefined) {
    const server = net.createServer({ allowHalfOpen: true }, (connection) => {
      let name: Promise<string> | undefined;
      const identify = () => (name ??= options.identify?.(connection, unixPath));
      registerPeer(connection, { kind: 'trusted', name: 'local socket', address, identify });
      http.admit(connection);
    });
    const fd = options.inherited?.get(unixPath);
    if (fd === undefined) await openUnix(server, unixPath);
    else await listening(server, address, () => server.listen({ fd }));
    admitGroup(unixPath, options.log);
    // Remove only the socket file, because closing the server would drop queued connections. A socket inherited from the service manager can be closed,
    // because its queued connections wait for the next daemon.
    return boundListener(address, server, http, () => {
      if (fd === undefined) rmSync(unixPath, { force: true });
      else server.close();
    });
  }
  const tcp = /^tcp:\/\/(\[[0-9a-fA-F:]+\]|[^:/[\]]*)(?::(\d+))?\/?$/.exec(address);
  if (!tcp) {
    throw new ShoalError(
      'invalid-argument',
      `can't listen on "${address}": an address is unix:///path/of/socket or tcp://host:port`,
    );
  }
  // Report a key that doesn't match its certificate at startup, not when the first client connects.
  if (options.tls) tls.createSecureContext(options.tls);
  const host = tcp[1]!.replace(/^\[|\]$/g, '') || '0.0.0.0';
  const server = tlsServer(api.tlsWith(options.tls), http, options.log);
  await listening(server, address, () => server.listen(Number(tcp[2] ?? defaultTlsPort), host));
  const { port } = server.address() as net.AddressInfo;
  return boundListener(`tcp://${tcp[1]}:${port}`, server, http);
}

/** Accepts plain TCP and then starts TLS, because the certificate depends on the cluster's current state. */
function tlsServer(apiTls: ApiTls, http: HttpConnections, log: Log): net.Server {
  // ApiTls.peerOf checks the client's certificate before any data from the connection is parsed.
  const options = {
    requestCert: true,
    rejectUnauthorized: false,
    ALPNProtocols: ['http/1.1'],
    allowHalfOpen: true,
  };
  const secure = tls.createServer(options, async (connection) => {
    connection.on('error', () => connection.destroy());
    try {
      const peer = await apiTls.peerOf(connection);
      if (!peer || connection.destroyed) return void connection.destroy();
      registerPeer(connection, peer);
      http.admit(connection);
    } catch (error) {
      AbortSignal.timeout(refusedTimeoutMs).addEventListener('abort', () => connection.destroy());
      connection.once('data', () => refuseConnection(connection, error));
    }
  });
  secure.on('tlsClientError', (_error, connection) => connection.destroy());
  let current: tls.SecureContextOptions | undefined;
  let lastError = '';
  return net.createServer({ allowHalfOpen: true, pauseOnConnect: true }, async (connection) => {
    http.track(connection);
    try {
      const context = await apiTls.context();
      if (context !== current) secure.setSecureContext(context);
      current = context;
      if (!connection.destroyed) secure.emit('connection', connection);
    } catch (error) {
      if (messageOf(error) !== lastError)
        log.warn({ error: messageOf(error) }, "can't serve the API over TCP");
      lastError = messageOf(error);
      connection.destroy();
    }
  });
}

function boundListener(
  address: string,
  server: net.Server,
  http: HttpConnections,
  refuseNew: () => void = () => {},
): BoundListener {
  return {
    address,
    finish: () => {
      refuseNew();
      return http.finish();
    },
    // Node removes a unix socket's file itself when its server closes.
    close: () =>
      new Promise((resolve) => {
        server.close(() => resolve());
        http.end();
      }),
  };
}

interface HttpConnections {
  /** Registers a connection that is not being served yet, so that `end` also closes that connection. */
  readonly track: (connection: net.Socket) => void;
  /** Serves one connection. */
  readonly admit: (connection: net.Socket) => void;
  /** Refuses new requests and waits for changes in progress; see ApiListener. */
  finish(): Promise<void>;
  /** Closes all connections. */
  end(): void;
}

/**
 * Serves HTTP on the connections of a listener. Requests and idle connections have no time limit: a build's context
 * may take an hour to arrive, and a client may keep its connection for later requests.
 */
function serveHttp(api: Api): HttpConnections {
  const open = new Set<net.Socket>();
  const changes = new Set<Promise<unknown>>();
  let isEnding = false;
  const server = http.createServer(
    { maxHeaderSize, requestTimeout: 0, headersTimeout, keepAliveTimeout: 0 },
    (request, response) => {
      if (isEnding) {
        response.setHeader('Connection', 'close');
        refuseRequest(
          request,
          response,
          new ShoalError('unavailable', 'this daemon is shutting down; ask another manager'),
        );
        return;
      }
      if (request.method !== 'GET' && request.method !== 'HEAD') {
        const answered = new Promise<void>((resolve) => whenClosed(response, resolve));
        changes.add(answered);
        void answered.then(() => changes.delete(answered));
      }
      api.respond(request, response);
    },
  );
  const serve = (connection: Duplex, read: Buffer): void => {
    connection.unshift(read);
    server.emit('connection', connection);
    leaveUpgradeBodiesUnparsed(connection);
    connection.resume();
  };
  server.on('upgrade', (request: http.IncomingMessage, connection: Duplex, rest: Buffer) => {
    const unhandled = api.upgrade(request, connection, rest);
    if (unhandled !== undefined) serve(connection, unhandled);
  });
  const track = (connection: net.Socket): void => {
    open.add(connection);
    connection.once('close', () => open.delete(connection));
    connection.on('error', () => connection.destroy());
  };
  return {
    track,
    admit(connection) {
      track(connection);
      const closeUnused = () => connection.end();
      connection.once('end', closeUnused);
      // The first chunk is enough to detect a hijack, because clients send the request line in one piece.
      connection.once('data', (first: Buffer) => {
        connection.off('end', closeUnused);
        connection.pause();
        if (!api.hijack(connection, first)) serve(connection, first);
      });
    },
    async finish() {
      isEnding = true;
      await Promise.all(changes);
    },
    end() {
      for (const connection of open) connection.destroy();
    },
  };
}

/** The result of `onIncoming` with which llhttp ends a request after its head, and parses nothing more. */
const upgradeAfterHead = 2;

/**
 * Makes the event `upgrade` deliver the client's own socket and the raw bytes after the head. Node would parse the body, and wrap the socket until the
 * body has ended. But callers are known by their socket, and Docker takes a connection over without waiting for a body, which some clients announce as
 * chunked and never send. Node has no option for this, so `test/manager/api/upgrades.test.ts` guards the use of its parser.
 */
function leaveUpgradeBodiesUnparsed(connection: Duplex): void {
  type Request = http.IncomingMessage & { upgrade: boolean };
  const { parser } = connection as Duplex & {
    parser: { onIncoming(request: Request, keepsAlive: boolean): number };
  };
  const { onIncoming } = parser;
  parser.onIncoming = (request, keepsAlive) => {
    const result = onIncoming(request, keepsAlive);
    return request.upgrade ? upgradeAfterHead : result;
  };
}

async function openUnix(server: net.Server, path: string): Promise<void> {
  await removeStaleSocket(path);
  await listening(server, `unix://${path}`, () => {
    // The umask keeps other users from connecting between the creation of the socket file and chmod.
    const before = process.umask(0o177);
    try {
      server.listen(path);
    } finally {
      process.umask(before);
    }
  });
}

/** Lets the members of the engine's user group use the socket. */
function admitGroup(path: string, log: Log): void {
  const group = socketGroup();
  try {
    if (group) chownSync(path, -1, group.id);
    chmodSync(path, socketMode);
  } catch (error) {
    log.warn(
      { path, error: messageOf(error) },
      "can't set the group of the API socket; only root can use it",
    );
  }
}

/** Removes a socket file left by an earlier run. Throws ShoalError if another process listens on it, or if the file is not a socket. */
export async function removeStaleSocket(path: string): Promise<void> {
  if (!existsSync(path)) return;
  if (!statSync(path).isSocket()) {
    throw new ShoalError(
      'invalid-argument',
      `can't listen on unix://${path}: that file exists and is not a socket`,
    );
  }
  if (await isServed(path)) {
    throw new ShoalError('conflict', `can't listen on unix://${path}: another process listens there`);
  }
  unlinkSync(path);
}

function isServed(path: string): Promise<boolean> {
  return new Promise((resolve) => {
    const client = net.connect(path);
    client.once('connect', () => {
      client.destroy();
      resolve(true);
    });
    // Any error other than a refused connection, such as a missing permission, means that a process may be listening.
    client.once('error', (error: NodeJS.ErrnoException) => resolve(error.code !== 'ECONNREFUSED'));
  });
}

function listening(server: net.Server, address: string, start: () => void): Promise<void> {
  return new Promise((resolve, reject) => {
    server.once('error', (error) => {
      reject(new ShoalError('unavailable', `can't listen on ${address}: ${error.message}`, { cause: error }));
    });
    server.once('listening', resolve);
    start();
  });
}

/** Returns the group that may use the socket: `docker` if that group exists, otherwise `shoal` if that group exists. */
function socketGroup(): { name: string; id: number } | undefined {
  const lines = existsSync('/etc/group') ? readFileSync('/etc/group', 'utf8').split('\n') : [];
  const groups = lines
    .map((line) => line.split(':'))
    .map(([name, , id]) => ({ name: name!, id: Number(id) }));
  return socketGroups.flatMap((wanted) => groups.filter(({ name }) => name === wanted))[0];
}
