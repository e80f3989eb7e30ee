/**
 * The cluster's port. In: an address, certificates in PEM, service handlers. Out: a server for gRPC and links whose
 * certificates can be replaced while it listens. It does not decide who may call what.
 */

import type { Http2SecureServer, ServerHttp2Session } from 'node:http2';
import { createSecureContext, type DetailedPeerCertificate, type TLSSocket } from 'node:tls';
import * as grpc from '@grpc/grpc-js';
import { ShoalError } from '../runtime/errors.ts';
import type { Clock } from '../runtime/runtime.ts';
import type { AuthenticatedCall } from './caller-identity.ts';
import type { Admission } from './connection-admission.ts';
import { loadPackage, type MethodsOf, maxMessageBytes, type ServiceName, windowBytes } from './grpc.ts';
import { acceptedKeepalive, pingSilentClients } from './keepalive.ts';
import { Link } from './link.ts';
import {
  type BulkProtocol,
  bulkProtocols,
  chosenProtocol,
  linkVersions,
  parseLinkVersion,
} from './link-version.ts';
import { type NodeIdentity, secureContextOptions } from './tls-context.ts';

/**
 * Server credentials that request a client certificate without requiring it, because a joining node has none yet. The
 * certificate, key and roots can be replaced while the port stays open. Existing connections continue, and new connections get
 * the new identity.
 */
class ReplaceableServerCredentials extends grpc.ServerCredentials {
  constructor(identity: NodeIdentity, versions: () => readonly number[]) {
    // Node doesn't call ALPNCallback for clients that offer no protocol.
    const ALPNCallback = ({ protocols }: { readonly protocols: readonly string[] }) =>
      chosenProtocol(protocols, versions());
    super(
      { requestCert: true, rejectUnauthorized: false, ...({ ALPNCallback } as object) },
      secureContextOptions(identity),
    );
  }

  replace(identity: NodeIdentity): void {
    this.updateSecureContextOptions(secureContextOptions(identity));
  }

  override _equals(other: grpc.ServerCredentials): boolean {
    return other === this;
  }
}

/** The cluster's gRPC port. */
export interface RpcServer {
  /** Registers a service's handlers, before or after listen. Throws when it is already registered. */
  addService<Name extends ServiceName>(name: Name, handlers: HandlersOf<Name>): void;
  /** Sets the handler for links that are opened to this port. Without a handler, links are closed. */
  acceptLinks(accept: (link: Link, call: AuthenticatedCall) => void, clock: Clock): void;
  /** Sets the handler for connections of one kind of bulk data. Without a handler, such connections are closed. */
  acceptBulk(protocol: BulkProtocol, accept: (socket: TLSSocket, call: AuthenticatedCall) => void): void;
  /** Listens on `host:port` (port 0: any); returns the port. */
  listen(address: string): Promise<number>;
  /** Sets the certificate for new connections, and the roots that verify their clients. */
  setIdentity(identity: NodeIdentity): void;
  /** Closes all connections and the port. */
  close(): Promise<void>;
}

/** The handlers of a service; calls of missing methods fail with UNIMPLEMENTED. */
export type HandlersOf<Name extends ServiceName> = Partial<{
  [M in keyof MethodsOf<Name>]: HandlerOf<MethodsOf<Name>[M]>;
}>;

type HandlerOf<Definition> = Definition extends {
  requestDeserialize: (bytes: Buffer) => infer Request;
  responseSerialize: (value: infer Response) => Buffer;
}
  ?
      | grpc.handleUnaryCall<Request, Response>
      | grpc.handleServerStreamingCall<Request, Response>
      | grpc.handleClientStreamingCall<Request, Response>
      | grpc.handleBidiStreamingCall<Request, Response>
  : never;

type CheckRequest = (request: unknown, call: AuthenticatedCall) => unknown;

export interface RpcServerOptions {
  /** The node's own identity. */
  readonly credentials: NodeIdentity;
  /** Returns the supported versions of the link protocol. Defaults to this release's versions. */
  readonly versions?: () => readonly number[];
  /** Limits the rate of new connections. If absent, all connections are accepted at once. */
  readonly admission?: Admission;
  /** The clock for the pings that detect vanished clients. If absent, no pings are sent. */
  readonly clock?: Clock;
  /** Returns the current multiplier for how long a client may be silent. Defaults to 1. */
  readonly timeoutFactor?: () => number;
  /** Gets each request and each message of a stream, and returns what the handler gets instead. */
  readonly checkRequest?: CheckRequest;
}

/** Creates the cluster's gRPC server, without listening. */
export function createRpcServer(options: RpcServerOptions): RpcServer {
  const services = loadPackage();
  const credentials = new ReplaceableServerCredentials(
    options.credentials,
    options.versions ?? (() => linkVersions),
  );
  const server = new grpc.Server({
    'grpc.max_receive_message_length': maxMessageBytes,
    'grpc.enable_channelz': 0,
    'grpc.max_send_message_length': maxMessageBytes,
    interceptors: options.checkRequest ? [interceptorFor(options.checkRequest)] : [],
  });
  const links = new Set<TLSSocket>();
  let acceptLink: (socket: TLSSocket) => void = (socket) => socket.destroy();
  const bulkHandlers = new Map<unknown, typeof acceptLink>(
    bulkProtocols.map((protocol) => [protocol, acceptLink]),
  );
  const acceptOther = (socket: TLSSocket): void => {
    links.add(socket);
    socket.on('close', () => links.delete(socket));
    (bulkHandlers.get(socket.alpnProtocol) ?? acceptLink)(socket);
  };
  return {
    acceptBulk(protocol, accept) {
      bulkHandlers.set(protocol, (socket) => accept(socket, callOf(socket)));
    },
    acceptLinks(accept, clock) {
      acceptLink = (socket) => {
        const timing = { clock, ...acceptedKeepalive };
        accept(new Link(socket, 'accepting', timing), callOf(socket));
      };
    },
    addService(name, handlers) {
      server.addService(services[name].service, handlers as grpc.UntypedServiceImplementation);
    },
    listen(address) {
      return new Promise((resolve, reject) => {
        server.bindAsync(address, credentials, (error, port) => {
          if (error !== null) {
            const reason = /EADDRINUSE/.test(error.message)
              ? 'another process uses this port; stop that process, or choose another address with --listen-addr'
              : error.message;
            reject(new ShoalError('unavailable', `cannot listen on ${address}: ${reason}`));
            return;
          }
          const { admission, clock } = options;
          for (const http2Server of http2ServersOf(server)) {
            routeProtocols(http2Server, acceptOther);
            widenWindow(http2Server);
            admission?.guard(http2Server);
            if (clock) http2Server.on('session', pingSilentClients(clock, options.timeoutFactor));
          }
          resolve(port);
        });
      });
    },
    setIdentity(identity) {
      // Create the context once here, so that the caller gets the error for an invalid certificate or key.
      createSecureContext(secureContextOptions(identity));
      credentials.replace(identity);
    },
    close() {
      for (const socket of links) socket.destroy();
      options.admission?.close();
      server.forceShutdown();
      return Promise.resolve();
    },
  };
}

function interceptorFor(check: CheckRequest): grpc.ServerInterceptor {
  return ({ path }, call) => {
    const caller = { getPath: () => path, getAuthContext: () => call.getAuthContext() };
    return new grpc.ServerInterceptingCall(call, {
      start: (listen) => listen({ onReceiveMessage: (request, next) => next(check(request, caller)) }),
    });
  };
}

/**
 * Serves links, bulk data and gRPC on one port. Connections without an application protocol count as HTTP/2, because a stock Docker Engine offers no
 * protocol after it has renewed its certificate (seen with 20.10.24). Such engines expect Go's HTTP/2 server, which accepts these connections. Node's
 * server would close them.
 */
function routeProtocols(http2Server: Http2SecureServer, acceptOther: (socket: TLSSocket) => void): void {
  const http2Listeners = http2Server.listeners('secureConnection');
  http2Server.removeAllListeners('secureConnection');
  http2Server.on('secureConnection', (socket: TLSSocket) => {
    const isBulk = bulkProtocols.some((protocol) => protocol === socket.alpnProtocol);
    if (isBulk || parseLinkVersion(socket.alpnProtocol) !== undefined) {
      acceptOther(socket);
      return;
    }
    if (socket.alpnProtocol === false) socket.alpnProtocol = 'h2';
    // The certificate is cached, because every call reads it, and parsing it costs more than answering a heartbeat.
    const certificate = socket.getPeerCertificate();
    socket.getPeerCertificate = () => certificate as DetailedPeerCertificate;
    for (const listener of http2Listeners) listener.call(http2Server, socket);
  });
}

/** Sets this server's receive windows to windowBytes; grpc-js leaves them at 64 KiB. */
function widenWindow(http2Server: Http2SecureServer): void {
  http2Server.updateSettings({ initialWindowSize: windowBytes });
  http2Server.on('session', (session: ServerHttp2Session) => session.setLocalWindowSize(windowBytes));
}

/** grpc-js has no public access to its HTTP/2 servers. */
function http2ServersOf(server: grpc.Server): Http2SecureServer[] {
  const { http2Servers } = server as unknown as { http2Servers?: Map<Http2SecureServer, unknown> };
  if (!http2Servers?.size)
    throw new ShoalError('internal', "can't find the HTTP/2 servers in this version of grpc-js");
  return [...http2Servers.keys()];
}

/** Wraps a link's socket so that the peer's identity can be read in the same way as for a gRPC call. */
function callOf(socket: TLSSocket): AuthenticatedCall {
  const certificate = socket.authorized ? socket.getPeerCertificate() : undefined;
  return {
    getAuthContext: () => (certificate?.raw ? { sslPeerCertificate: certificate } : {}),
    getPath: () => String(socket.alpnProtocol),
  };
}
