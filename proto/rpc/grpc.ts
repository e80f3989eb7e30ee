import { existsSync, readdirSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { connect, createSecureContext } from 'node:tls';
import { fileURLToPath } from 'node:url';
import * as grpc from '@grpc/grpc-js';
import { loadSync } from '@grpc/proto-loader';
import type { ProtoGrpcType as DataPlanePackage } from '../generated/data-plane.ts';
import type { ProtoGrpcType as ExecPackage } from '../generated/exec.ts';
import type { ProtoGrpcType as NodePackage } from '../generated/node.ts';
import type { ProtoGrpcType as RoutesPackage } from '../generated/routes.ts';
import type { ProtoGrpcType as ShoalPackage } from '../generated/shoal.ts';
import type { ProtoGrpcType as SwarmkitPackage } from '../generated/swarmkit.ts';
import type { ProtoGrpcType as UsagePackage } from '../generated/usage.ts';
import type { ProtoGrpcType as VolumesPackage } from '../generated/volumes.ts';
import { ShoalError } from '../runtime/errors.ts';
import { splitHostPort } from '../syntax/host-port.ts';
import { fromGrpcError } from './grpc-status.ts';
import { defaultKeepalive, type Keepalive } from './keepalive.ts';
import { Link, type LinkTiming } from './link.ts';
import { linkVersions, protocolsOf } from './link-version.ts';
import { clientContext, clientSettings, type NodeIdentity } from './tls-context.ts';

export const maxMessageBytes = 64 * 1024 * 1024;
/**
 * The HTTP/2 window: how many bytes can be in transit before they are read. The default of 64 KiB holds only one message of a
 * bulk transfer. Each side would then wait for the other after every message, which on a busy machine takes longer than the
 * transfer itself.
 */
export const windowBytes = 1024 * 1024;

type Swarmkit = SwarmkitPackage['docker']['swarmkit']['v1'];
type Shoal = ShoalPackage['shoal']['v1'] &
  DataPlanePackage['shoal']['v1'] &
  ExecPackage['shoal']['v1'] &
  NodePackage['shoal']['v1'] &
  RoutesPackage['shoal']['v1'] &
  VolumesPackage['shoal']['v1'] &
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

/** Finds the directory of package.json by searching upwards, because this file's depth differs in dist/. */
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

export interface ChannelOptions {
  /** The client certificate to present to the server. Absent while the node has no certificate yet. */
  readonly identity?: NodeIdentity | undefined;
  /** The roots (PEM) that must have issued the server's certificate. */
  readonly roots: string;
  readonly serverName: 'swarm-manager' | 'swarm-ca';
  readonly keepalive?: Keepalive | undefined;
}

export interface CallOptions {
  /** The time at which the call fails with `timeout`, in ms since the epoch. */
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
  /** Makes a unary call. Rejects with a ShoalError. */
  call<Name extends ServiceName, Method extends keyof MethodsOf<Name> & string>(
    name: Name,
    method: Method,
    request: RequestOf<MethodsOf<Name>[Method]>,
    options?: CallOptions,
  ): Promise<AnswerOf<MethodsOf<Name>[Method]>>;
  close(): void;
}

/** Creates a channel to a manager's port at `address` (host:port). The manager's certificate is verified against `roots` and `serverName`. */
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
  /** The supported versions of the link protocol. Defaults to this release's versions. */
  readonly versions?: readonly number[] | undefined;
}

/** Opens a link to a manager's port at `address` (host:port), and verifies the manager as createChannel does. An error closes the link. */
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
  return new Link(socket, 'opening', { clock, timeoutFactor: options.timeoutFactor, ...keepalive });
}

/**
 * Fetches the root certificate from the manager at `address` WITHOUT verifying that manager. The caller must check the exact bytes against the digest in
 * the join token. Nothing else is sent over this connection.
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

/**
 * Returns a function that tells whether a channel with `credentials` has had a TCP connection. grpc-js only reports a completed TLS handshake, which
 * takes long on a busy server. But grpc-js calls the credentials for each new TCP connection, so this function intercepts those calls.
 */
function watchReachability(credentials: grpc.ChannelCredentials): () => boolean {
  let isReached = false;
  const create = credentials._createSecureConnector.bind(credentials);
  credentials._createSecureConnector = (...parameters) => {
    const connector = create(...parameters);
    const secure = connector.connect.bind(connector);
    connector.connect = (socket) => {
      isReached = true;
      return secure(socket);
    };
    return connector;
  };
  return () => isReached;
}
