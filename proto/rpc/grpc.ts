/**
 * Loads the .proto files and creates gRPC clients and servers with TLS; no other file does.
 *
 * In: addresses, certificates in PEM, service handlers. Out: typed clients and a server whose certificates
 * can be replaced while it listens. It does not decide who may call what (requireRole only checks what a
 * verified certificate states), never reads keys from disk and never logs.
 */

import { createHash } from 'node:crypto';
import { existsSync, readdirSync } from 'node:fs';
import type { Http2SecureServer, ServerHttp2Session } from 'node:http2';
import { dirname, join } from 'node:path';
import type { DetailedPeerCertificate, PeerCertificate, TLSSocket } from 'node:tls';
import { connect, createSecureContext } from 'node:tls';
import { fileURLToPath } from 'node:url';
import * as grpc from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';
import type { ProtoGrpcType as DataPlanePackage } from '../generated/data-plane.ts';
import type { ProtoGrpcType as ExecPackage } from '../generated/exec.ts';
import type { ProtoGrpcType as NodePackage } from '../generated/node.ts';
import type { ProtoGrpcType as ShoalPackage } from '../generated/shoal.ts';
import type { ProtoGrpcType as SwarmkitPackage } from '../generated/swarmkit.ts';
import type { ProtoGrpcType as UsagePackage } from '../generated/usage.ts';
import { ShoalError } from '../runtime/errors.ts';
import type { Clock } from '../runtime/runtime.ts';
import { splitHostPort } from '../syntax/host-port.ts';
import type { Admission } from './connection-admission.ts';
import { fromGrpcError } from './grpc-status.ts';
import { acceptedKeepalive, defaultKeepalive, type Keepalive, pingSilentClients } from './keepalive.ts';
import { type Link, type LinkTiming, SocketLink } from './link.ts';
import { chosenProtocol, linkVersionOf, linkVersions, protocolsOf } from './link-version.ts';
import { watchReachability } from './tcp-reachability.ts';
import { clientContext, clientSettings, contextOf, type NodeIdentity } from './tls-context.ts';

const maxMessageBytes = 64 * 1024 * 1024;
/**
 * The HTTP/2 window: how many bytes can be in transit before they are read. The default of 64 KiB is one
 * message of a bulk transfer: each side would wait for the other after every message, which on a busy machine
 * takes longer than the transfer.
 */
const windowBytes = 1024 * 1024;

type Swarmkit = SwarmkitPackage['docker']['swarmkit']['v1'];
type Shoal = ShoalPackage['shoal']['v1'] &
  DataPlanePackage['shoal']['v1'] &
  ExecPackage['shoal']['v1'] &
  NodePackage['shoal']['v1'] &
  UsagePackage['shoal']['v1'];

/** All services of the cluster's port by name. */
type Services = {
  [Name in keyof (Swarmkit & Shoal) as (Swarmkit & Shoal)[Name] extends { service: grpc.ServiceDefinition }
    ? Name
    : never]: (Swarmkit & Shoal)[Name];
};
export type ServiceName = keyof Services;
export type ServiceClient<Name extends ServiceName> = Services[Name] extends new (
  ...args: never[]
) => infer Client
  ? Client
  : never;

export type { NodeIdentity };

export type Role = 'manager' | 'worker';

/** The contents of a verified client certificate (O = cluster, OU = swarm-<role>, CN = node). */
export interface PeerIdentity {
  readonly nodeId: string;
  readonly role: Role;
  readonly clusterId: string;
}

let loaded: Services | undefined;

/** The services of proto/*.proto, loaded once. */
export function loadPackage(): Services {
  if (loaded !== undefined) return loaded;
  const folder = join(packageRoot(), 'proto');
  const files = readdirSync(folder).filter((name) => name.endsWith('.proto'));
  const definition = loadSync(files, {
    includeDirs: [folder],
    keepCase: true,
    longs: String,
    enums: String,
    oneofs: true,
    defaults: false,
  });
  const root = grpc.loadPackageDefinition(definition) as unknown as SwarmkitPackage & {
    shoal: { v1: Shoal };
  };
  loaded = { ...root.docker.swarmkit.v1, ...root.shoal.v1 };
  return loaded;
}

/** The directory of package.json above this file, whose depth differs in dist/. */
function packageRoot(): string {
  let folder = dirname(fileURLToPath(import.meta.url));
  while (!existsSync(join(folder, 'package.json'))) {
    const parent = dirname(folder);
    if (parent === folder)
      throw new ShoalError('internal', 'package.json is missing above proto/rpc/grpc.js');
    folder = parent;
  }
  return folder;
}

/**
 * Credentials that request a client certificate without requiring it (a node that joins has none yet), and
 * whose certificate, key and roots can be replaced while the port stays open: existing connections continue,
 * new ones get the new identity.
 */
class ReplaceableServerCredentials extends grpc.ServerCredentials {
  constructor(identity: NodeIdentity, versions: () => readonly number[]) {
    // Not called for clients that offer no protocol.
    const ALPNCallback = ({ protocols }: { readonly protocols: readonly string[] }) =>
      chosenProtocol(protocols, versions());
    super(
      { requestCert: true, rejectUnauthorized: false, ...({ ALPNCallback } as object) },
      contextOf(identity),
    );
  }

  replace(identity: NodeIdentity): void {
    this.updateSecureContextOptions(contextOf(identity));
  }

  override _equals(other: grpc.ServerCredentials): boolean {
    return other === this;
  }
}

/** The cluster's gRPC port. */
export interface RpcServer {
  /** Registers a service's handlers, before or after listen. Throws when it is already registered. */
  addService<Name extends ServiceName>(name: Name, handlers: HandlersOf<Name>): void;
  /** Sets the handler of links that are opened to this port; without one they are closed. */
  acceptLinks(accept: (link: Link, call: AuthenticatedCall) => void, clock: Clock): void;
  /** Listens on `host:port` (port 0: any); returns the port. */
  listen(address: string): Promise<number>;
  /** Uses this certificate, and verifies clients by these roots, for new connections from now on. */
  setIdentity(identity: NodeIdentity): void;
  /** Closes all connections and the port. */
  close(): Promise<void>;
}

export type MethodsOf<Name extends ServiceName> = {
  [M in keyof Services[Name]['service'] as string extends M
    ? never
    : number extends M
      ? never
      : M]: Services[Name]['service'][M];
};
export type RequestOf<Definition> = Definition extends {
  requestSerialize: (value: infer Request) => Buffer;
}
  ? Request
  : never;
export type AnswerOf<Definition> = Definition extends {
  responseDeserialize: (bytes: Buffer) => infer Answer;
}
  ? Answer
  : never;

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

export interface RpcServerOptions {
  /** The node's own identity. */
  readonly credentials: NodeIdentity;
  /** Versions of the link protocol; absent: those of this release. */
  readonly versions?: () => readonly number[];
  /** Limits new connections; absent: all are accepted at once. */
  readonly admission?: Admission;
  /** For pings, which find clients that are gone; absent: none are sent. */
  readonly clock?: Clock;
  /** How many times longer than usual a client may be silent at present; absent: 1. */
  readonly timeoutFactor?: () => number;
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
  });
  const links = new Set<TLSSocket>();
  let acceptLink: (socket: TLSSocket) => void = (socket) => socket.destroy();
  return {
    acceptLinks(accept, clock) {
      acceptLink = (socket) => {
        links.add(socket);
        socket.on('close', () => links.delete(socket));
        const timing = { clock, ...acceptedKeepalive };
        accept(new SocketLink(socket, 'accepting', timing), callOf(socket));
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
            routeProtocols(http2Server, (socket) => acceptLink(socket));
            widenWindow(http2Server);
            admission?.guard(http2Server);
            if (clock) http2Server.on('session', pingSilentClients(clock, options.timeoutFactor));
          }
          resolve(port);
        });
      });
    },
    setIdentity(identity) {
      // Created here first, so that an invalid certificate or key throws to the caller.
      createSecureContext(contextOf(identity));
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

/**
 * Serves links and gRPC on one port. Connections without an application protocol count as HTTP/2: a stock
 * Docker Engine offers none in its TLS handshakes after it has renewed its certificate (seen with 20.10.24).
 * Go's HTTP/2 server, which such engines expect, accepts that; Node's would close the connection.
 */
function routeProtocols(http2Server: Http2SecureServer, acceptLink: (socket: TLSSocket) => void): void {
  const http2Listeners = http2Server.listeners('secureConnection');
  http2Server.removeAllListeners('secureConnection');
  http2Server.on('secureConnection', (socket: TLSSocket) => {
    if (linkVersionOf(socket.alpnProtocol) !== undefined) {
      acceptLink(socket);
      return;
    }
    if (socket.alpnProtocol === false) socket.alpnProtocol = 'h2';
    // Cached, because it is read at every call, and parsing it costs more than answering a heartbeat.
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
    throw new ShoalError('internal', 'this version of grpc-js keeps its servers elsewhere');
  return [...http2Servers.keys()];
}

/** A link's caller, with the interface of a gRPC call. */
function callOf(socket: TLSSocket): AuthenticatedCall {
  const certificate = socket.authorized ? socket.getPeerCertificate() : undefined;
  return {
    getAuthContext: () => (certificate?.raw ? { sslPeerCertificate: certificate } : {}),
    getPath: () => String(socket.alpnProtocol),
  };
}

/** The part of a server call that identifies the caller. */
export interface AuthenticatedCall {
  getAuthContext(): { sslPeerCertificate?: PeerCertificate };
  getPath(): string;
}

/** The caller's identity, from the client certificate that TLS verified; undefined without one. */
export function peerIdentity(call: Pick<AuthenticatedCall, 'getAuthContext'>): PeerIdentity | undefined {
  const subject = call.getAuthContext().sslPeerCertificate?.subject as
    | Readonly<Record<string, unknown>>
    | undefined;
  const { CN: nodeId, O: clusterId, OU: unit } = subject ?? {};
  if (typeof nodeId !== 'string' || typeof clusterId !== 'string') return undefined;
  if (unit === 'swarm-manager') return { nodeId, clusterId, role: 'manager' };
  if (unit === 'swarm-worker') return { nodeId, clusterId, role: 'worker' };
  return undefined;
}

/** SHA-256 (hex) of the client certificate that TLS verified; undefined without one. */
export function peerCertificateDigest(call: Pick<AuthenticatedCall, 'getAuthContext'>): string | undefined {
  const certificate = call.getAuthContext().sslPeerCertificate?.raw;
  return certificate && createHash('sha256').update(certificate).digest('hex');
}

/** details.reason when TLS verified no certificate: there is none, or it has expired or another root. */
export const noCertificate = 'no-certificate';

/**
 * The caller's identity if its role is one of `roles`; otherwise throws `permission-denied` (details.reason
 * is noCertificate where TLS verified none).
 */
export function requireRole(call: AuthenticatedCall, ...roles: Role[]): PeerIdentity {
  const identity = peerIdentity(call);
  if (identity === undefined) {
    throw new ShoalError(
      'permission-denied',
      `${call.getPath()}: this method needs a client certificate of the cluster`,
      { details: { reason: noCertificate } },
    );
  }
  if (!roles.includes(identity.role)) {
    throw new ShoalError(
      'permission-denied',
      `${call.getPath()}: a ${identity.role} may not call this, it is for ${roles.join(' and ')} nodes`,
    );
  }
  return identity;
}

/** As requireRole, with further checks of the caller. */
export type RequireCaller = (call: AuthenticatedCall, ...roles: Role[]) => PeerIdentity;

/** The start of the caller's certificate in ms since the epoch; undefined without one. */
export function callerValidFromMs(call: Pick<AuthenticatedCall, 'getAuthContext'>): number | undefined {
  const from = Date.parse(call.getAuthContext().sslPeerCertificate?.valid_from ?? '');
  return Number.isNaN(from) ? undefined : from;
}

export interface ChannelOptions {
  /** The certificate for the server; absent while the node has none yet. */
  readonly identity?: NodeIdentity | undefined;
  /** The roots (PEM) that must have issued the server's certificate. */
  readonly roots: string;
  readonly serverName: 'swarm-manager' | 'swarm-ca';
  readonly keepalive?: Keepalive | undefined;
}

export interface CallOptions {
  /** Milliseconds since the epoch after which the call fails with `timeout`. */
  readonly deadline?: number | undefined;
  readonly metadata?: Readonly<Record<string, string>> | undefined;
}

/** A connection to one address that reconnects by itself, with typed clients for every service. */
export interface RpcChannel {
  readonly address: string;
  /** Whether the other host has accepted a connection, even if the process there is busy. */
  isReached(): boolean;
  /** The typed client, for streaming calls. */
  client<Name extends ServiceName>(name: Name): ServiceClient<Name>;
  /** A unary call as a promise; rejects with a ShoalError. */
  call<Name extends ServiceName, Method extends keyof MethodsOf<Name> & string>(
    name: Name,
    method: Method,
    request: RequestOf<MethodsOf<Name>[Method]>,
    options?: CallOptions,
  ): Promise<AnswerOf<MethodsOf<Name>[Method]>>;
  close(): void;
}

/** A channel to a manager's port at `address` (host:port), verified by `roots` and `serverName`. */
export function createChannel(address: string, options: ChannelOptions): RpcChannel {
  const context = clientContext(options.roots, options.identity);
  return openChannel(
    address,
    grpc.credentials.createFromSecureContext(context),
    options.serverName,
    options.keepalive ?? defaultKeepalive,
  );
}

export interface LinkOptions extends ChannelOptions, Pick<LinkTiming, 'clock' | 'timeoutFactor'> {
  /** Versions of the link protocol; absent: those of this release. */
  readonly versions?: readonly number[] | undefined;
}

/** Opens a link to a manager's port at `address` (host:port), verified as a channel. An error closes it. */
export function openLink(address: string, options: LinkOptions): Link {
  const {
    identity,
    roots,
    serverName,
    keepalive = defaultKeepalive,
    clock,
    versions = linkVersions,
  } = options;
  const socket = connect({
    ...splitHostPort(address),
    servername: serverName,
    ALPNProtocols: protocolsOf(versions),
    secureContext: clientContext(roots, identity),
  });
  return new SocketLink(socket, 'opening', { clock, timeoutFactor: options.timeoutFactor, ...keepalive });
}

/**
 * The root certificate from the manager at `address`, WITHOUT verifying that manager: the caller must check
 * the exact bytes against the digest in the join token. Nothing else is sent over this connection.
 */
export async function fetchUnverifiedRoot(address: string, options: CallOptions = {}): Promise<Buffer> {
  const context = createSecureContext(clientSettings);
  const credentials = grpc.credentials.createFromSecureContext(context, { rejectUnauthorized: false });
  const channel = openChannel(address, credentials, 'swarm-ca', defaultKeepalive);
  try {
    const answer = await channel.call('CA', 'GetRootCACertificate', {}, options);
    return answer.certificate ?? Buffer.alloc(0);
  } finally {
    channel.close();
  }
}

function openChannel(
  address: string,
  credentials: grpc.ChannelCredentials,
  serverName: string,
  keepalive: Keepalive,
): RpcChannel {
  const services = loadPackage();
  const isReached = watchReachability(credentials);
  const channel = new grpc.Channel(address, credentials, {
    'grpc.ssl_target_name_override': serverName,
    'grpc.max_receive_message_length': maxMessageBytes,
    'grpc.enable_channelz': 0,
    'grpc.max_send_message_length': maxMessageBytes,
    'grpc.keepalive_time_ms': keepalive.timeMs,
    'grpc.keepalive_timeout_ms': keepalive.timeoutMs,
    'grpc.keepalive_permit_without_calls': 1,
    'grpc.initial_reconnect_backoff_ms': 100,
    'grpc.max_reconnect_backoff_ms': 1_000,
    'grpc.use_local_subchannel_pool': 1,
    'grpc.service_config_disable_resolution': 1,
    'grpc.enable_http_proxy': 0,
    'grpc.enable_retries': 0,
    'grpc-node.flow_control_window': windowBytes,
  });
  const clients = new Map<ServiceName, grpc.Client>();
  function client<Name extends ServiceName>(name: Name): ServiceClient<Name> {
    let made = clients.get(name);
    if (made === undefined) {
      made = new services[name](address, credentials, { channelOverride: channel }) as grpc.Client;
      clients.set(name, made);
    }
    return made as ServiceClient<Name>;
  }
  return {
    address,
    isReached,
    client,
    call(name, method, request, options = {}) {
      const definition = services[name].service[method] as unknown as grpc.MethodDefinition<unknown, unknown>;
      const metadata = new grpc.Metadata();
      for (const [key, value] of Object.entries(options.metadata ?? {})) metadata.set(key, value);
      return new Promise((resolve, reject) => {
        (client(name) as grpc.Client).makeUnaryRequest(
          definition.path,
          definition.requestSerialize,
          definition.responseDeserialize,
          request,
          metadata,
          options.deadline === undefined ? {} : { deadline: options.deadline },
          (error?: unknown, answer?: unknown) =>
            error ? reject(fromGrpcError(error)) : resolve(answer as never),
        );
      });
    },
    close() {
      channel.close();
    },
  };
}
