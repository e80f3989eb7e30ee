/**
 * The HTTP API, compatible with the Docker Engine's. Requests about the cluster are handled here; all others are
 * forwarded to the container engine (see request-destination.ts).
 *
 * In: requests of the stock docker CLI, SDKs and our own client. Out: responses with Docker's formats, status codes
 * and messages; changes proposed through the host. The API makes no decisions about tasks, has no state of its own,
 * never returns a secret's data, and never ignores a field without a warning or an error.
 */

import type { IncomingMessage, RequestListener, ServerResponse } from 'node:http';
import type { Duplex } from 'node:stream';
import express, {
  type ErrorRequestHandler,
  type Express,
  type RequestHandler,
  type Response,
  Router,
} from 'express';
import { clientHeader, textFor } from '../../proto/api/client-header.ts';
import { errorResponse } from '../../proto/api/http-errors.ts';
import { EngineClient } from '../../proto/engine/engine-client.ts';
import { lockedMessage } from '../../proto/pki/credentials.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { maximumMinor, minimumMinor } from '../../proto/runtime/version.ts';
import { isSupportedBy } from '../../proto/syntax/release.ts';
import type { TaskExec } from '../exec/task-exec.ts';
import { Access, type Destination, type RequestHead } from './access/access.ts';
import { ApiTls, type TlsMaterial } from './access/api-tls.ts';
import { type AuditOptions, AuditTrail } from './access/audit-trail.ts';
import { peerOf } from './access/connections.ts';
import { isChange, mayUseEngine } from './access/request-rights.ts';
import type { ApiHost } from './api-host.ts';
import { addEventHandlers } from './docker/events.ts';
import { addLogHandlers } from './docker/logs.ts';
import { addNetworkHandlers } from './docker/networks.ts';
import { addNodeHandlers } from './docker/nodes.ts';
import { addSecretAndConfigHandlers } from './docker/secrets-and-configs.ts';
import { addServiceHandlers } from './docker/services.ts';
import { addSwarmHandlers } from './docker/swarm.ts';
import { addSystemHandlers } from './docker/system.ts';
import { addTaskHandlers } from './docker/tasks.ts';
import { createContainer } from './engine/container-create.ts';
import { containerListing } from './engine/container-filters.ts';
import { ContainerNetworkIds } from './engine/container-networks.ts';
import { proxyRequest, refuseRequest } from './engine/engine-proxy.ts';
import { formatRequestHead, hijackConnection, refuseConnection } from './engine/hijack.ts';
import { addAuditHandlers } from './extensions/audit.ts';
import { addBackupHandlers } from './extensions/backups.ts';
import { addDataVersionHandlers } from './extensions/config-secret-versions.ts';
import {
  addExecHandlers,
  hijackExec,
  parseExecId,
  remoteTask,
  serveExecWebSocket,
  taskCommands,
} from './extensions/execs.ts';
import { addHistoryHandlers } from './extensions/history.ts';
import { addImageHandlers } from './extensions/images/images.ts';
import { addOutdatedHandler } from './extensions/images/outdated.ts';
import { addProjectImageHandlers } from './extensions/images/project-images.ts';
import { addBlobUploadHandlers } from './extensions/images/push.ts';
import { addImportHandlers } from './extensions/imports.ts';
import { addMaintenanceHandlers } from './extensions/maintenance.ts';
import { addNetworkEndpointHandlers } from './extensions/network-endpoints.ts';
import { addNetworkGrowthHandlers } from './extensions/network-growth.ts';
import { addNotificationHandlers } from './extensions/notifications/notifications.ts';
import { addOneOffHandlers } from './extensions/one-offs.ts';
import { addOverviewHandlers } from './extensions/overview/overview.ts';
import { addProcessHandlers } from './extensions/processes.ts';
import { addProgressHandlers } from './extensions/progress.ts';
import { addRouteListHandlers } from './extensions/route-list.ts';
import { addServiceStateHandlers } from './extensions/service-state.ts';
import { addStackHandlers } from './extensions/stacks.ts';
import { addTaskContainerHandlers } from './extensions/task-containers.ts';
import { addNetworkTraceHandlers } from './extensions/trace/trace.ts';
import { addUsageHandlers } from './extensions/usage.ts';
import { addUserHandlers, type TcpService } from './extensions/users.ts';
import { addVolumeArchiveHandlers } from './extensions/volumes/archives.ts';
import { removeEngineVolume } from './extensions/volumes/engine-removal.ts';
import { addVolumeHandlers } from './extensions/volumes/volumes.ts';
import { addWhatIfHandlers } from './extensions/what-if.ts';
import { addWhyHandlers } from './extensions/why.ts';
import { scopeOf, setScope } from './http/request.ts';
import { whenClosed } from './http/response-stream.ts';
import { routerOf } from './http/router.ts';
import {
  isEngineRequest,
  isHandledWhileLocked,
  isHijacked,
  makesContainer,
  readTarget,
  removedVolumeIn,
  showsContainers,
} from './request-destination.ts';

/** This limit fits any spec: a config of 1000 KiB is about 1.3 MiB in base64. */
export const maximumBodyBytes = 4 * 1024 * 1024;
const maximumDrainedBytes = 64 * 1024 * 1024;
const maximumLineBytes = 16 * 1024;
const requestLine = /^([A-Z]+) (\S+) HTTP\/(?:1\.[01]|2\.0)\r\n/;
const tooLarge = `the request's body is larger than ${maximumBodyBytes} bytes`;

/** The handlers that a listener calls for its connections. */
export interface Api {
  /** Handles one request. */
  readonly respond: RequestListener;
  /** Hijacks the connection if its first bytes, `first`, request a raw stream. Returns whether it did. */
  hijack(connection: Duplex, first: Buffer): boolean;
  /**
   * Handles a request with the header `Upgrade`. If it hijacks the connection, it returns undefined. Otherwise it returns the request's bytes without
   * that header, to be served as an ordinary request. HTTP allows a server to ignore an upgrade.
   */
  upgrade(request: IncomingMessage, connection: Duplex, rest: Buffer): Buffer | undefined;
  /** Creates a TCP listener's TLS setup. Without `material`, it presents a cluster certificate and accepts only cluster users. */
  tlsWith(material: TlsMaterial | undefined): ApiTls;
}

export interface ApiOptions {
  readonly audit?: AuditOptions;
  readonly tcp?: TcpService;
}

export function createApi(host: ApiHost, options: ApiOptions = {}): Api {
  const engine = new EngineClient(host);
  const app = createApp(host, engine, options.tcp);
  const trail = new AuditTrail(host, options.audit ?? { node: '' });
  const access = new Access(host, trail);
  const networkIds = new ContainerNetworkIds(engine);
  const showContainers = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const { url, narrow } = await containerListing(engine, request.url ?? '');
    const translate = (text: string) => networkIds.translate(narrow(text));
    await proxyRequest(engine, request, response, host.log, { url, translate });
  };
  const isForEngine = (target: string): boolean => {
    const { path, version } = readTarget(target);
    if (execOf(path) || remoteTask(host, path)) return false;
    return isEngineRequest(path) && (!version || versionFault(version) === undefined);
  };
  /** Returns the exec session that a path refers to. Returns undefined unless this manager created the session. */
  const execOf = (path: string): { id: string; commands: TaskExec } | undefined => {
    const id = parseExecId(path);
    const commands = id === undefined ? undefined : taskCommands(host);
    return id !== undefined && commands?.has(id) ? { id, commands } : undefined;
  };
  const respond = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const { method = '', url = '', socket } = request;
    const { path } = readTarget(url);
    // Raise the listener limit, because access control and the audit log each add a listener to a forwarded response.
    response.setMaxListeners(response.getMaxListeners() + 2);
    const admitted = await access.admit(request, socket, isForEngine(url) ? 'engine' : 'cluster', response);
    setScope(request, admitted.scope);
    whenClosed(response, () => {
      if (response.statusCode >= 300 || !isChange(method, path)) return;
      const unknown = { Result: 'failed', Reason: 'the client did not wait for the result' } as const;
      admitted.scope.record(response.headersSent ? { Result: 'done' } : unknown);
    });
    // Drop the version prefix, because old engines refuse the version that Shoal's clients send. This response is the same in all versions.
    if (path.startsWith('/distribution/') && admitted.isForEngine) request.url = url.slice(url.indexOf(path));
    const volume = removedVolumeIn(method, path);
    if (!admitted.isForEngine) app(request, response);
    else if (volume) await removeEngineVolume(host, engine, volume, request, response);
    else if (makesContainer(method, path)) await createContainer(host, engine, request, response);
    else if (showsContainers(method, path)) await showContainers(request, response);
    else await proxyRequest(engine, request, response, host.log);
  };
  const takeOver = async (head: RequestHead, connection: Duplex, to: Destination, serve: () => unknown) => {
    try {
      const { scope } = await access.admit(head, connection, to, connection);
      if (isChange(head.method ?? '', readTarget(head.url ?? '').path)) scope.record({ Result: 'done' });
      await serve();
    } catch (error) {
      refuseConnection(connection, error);
    }
  };
  return {
    respond(request, response) {
      respond(request, response).catch((error) => {
        if (response.headersSent) response.destroy();
        else refuseRequest(request, response, error);
      });
    },
    hijack(connection, first) {
      // A user can start a raw stream only through `Upgrade`, because the request's headers must be checked first.
      if (peerOf(connection)?.kind === 'user') return false;
      const match = requestLine.exec(first.toString('latin1', 0, maximumLineBytes));
      if (!match || !isHijacked(match[1]!, readTarget(match[2]!).path) || !isForEngine(match[2]!))
        return false;
      const head = { method: match[1]!, url: match[2]!, headers: {} };
      void takeOver(head, connection, 'raw-engine', () => hijackConnection(connection, first, engine));
      return true;
    },
    upgrade(request, connection, rest) {
      const { path } = readTarget(request.url ?? '');
      const exec = /\/(start|ws)$/.test(path) ? execOf(path) : undefined;
      if (exec) {
        const serve = path.endsWith('/ws') ? serveExecWebSocket : hijackExec;
        void takeOver(request, connection, 'cluster', () =>
          serve(exec.commands, exec.id, { request, connection, rest }),
        );
        return undefined;
      }
      if (!isForEngine(request.url ?? '')) {
        return Buffer.concat([formatRequestHead(request, ['connection', 'upgrade', 'http2-settings']), rest]);
      }
      const sent = Buffer.concat([formatRequestHead(request), rest]);
      void takeOver(request, connection, 'raw-engine', () => hijackConnection(connection, sent, engine));
      return undefined;
    },
    tlsWith: (material) => new ApiTls(host, trail, material),
  };
}

/** Creates the express app with the cluster's request handlers. */
export function createApp(
  host: ApiHost,
  engine: EngineClient,
  tcp: TcpService = { address: undefined, rootsPem: '' },
): Express {
  const app = express();
  app.disable('x-powered-by');
  app.disable('etag');
  app.set('query parser', 'simple');
  app.response.json = plainJson;
  app.use(commonHeaders(host, engine));
  app.use(versionPrefix);
  app.use(refuseOldClient(host));
  app.use(refuseWhileLocked(host));
  app.use(routerOf(addBackupHandlers, host));
  app.use(routerOf(addImportHandlers, host));
  app.use(routerOf(addVolumeArchiveHandlers, host));
  app.use(routerOf(addBlobUploadHandlers, host));
  app.use(routerOf(addTaskContainerHandlers, host));
  app.use(routerOf(addProcessHandlers, host));
  app.use(refuseAnnouncedSize);
  app.use(express.raw({ type: () => true, limit: maximumBodyBytes }));
  app.use(routerOf(addSystemHandlers, host, engine));
  app.use(handlersWithEngine(host, engine));
  app.use(routerOf(addUserHandlers, host, tcp));
  app.use(routerOf(addWhatIfHandlers, host, engine));
  app.use(routerOf(addOutdatedHandler, host, engine));
  const resources = [
    addSwarmHandlers,
    addNodeHandlers,
    // The log handlers come before those for services and tasks, because the paths have the same prefixes.
    addLogHandlers,
    addServiceHandlers,
    addServiceStateHandlers,
    addOneOffHandlers,
    addTaskHandlers,
    addExecHandlers,
    addWhyHandlers,
    addMaintenanceHandlers,
    addOverviewHandlers,
    addProgressHandlers,
    addRouteListHandlers,
    addUsageHandlers,
    addNetworkEndpointHandlers,
    addNetworkGrowthHandlers,
    addNetworkTraceHandlers,
    addDataVersionHandlers,
    addHistoryHandlers,
    addSecretAndConfigHandlers,
    addStackHandlers,
    addProjectImageHandlers,
    addVolumeHandlers,
    addImageHandlers,
    addNotificationHandlers,
    addAuditHandlers,
  ];
  for (const add of resources) app.use(routerOf(add, host));
  app.use(respondNotFound);
  app.use(sendError(host));
  return app;
}

/** The engine has networks and events too. Callers without access to the engine get only the cluster's part. */
function handlersWithEngine(host: ApiHost, engine: EngineClient): Router[] {
  const refusal =
    "this request is for the manager's container engine, which needs the role admin or the grant engine. Networks of the cluster have the driver overlay";
  const connectEngine = () => Promise.reject(new ShoalError('permission-denied', refusal));
  const closed = new EngineClient({ clock: host.clock, connectEngine });
  return [engine, closed].map((client) => {
    const choose: RequestHandler = (request, _response, next) =>
      next(mayUseEngine(scopeOf(request).caller) === (client === engine) ? undefined : 'router');
    const routers = [addNetworkHandlers, addEventHandlers].map((add) => routerOf(add, host, client));
    return Router().use(choose, ...routers);
  });
}

/**
 * Refuses a body at once when its Content-Length is far too large. A body that is only somewhat too large is read to its end
 * before the error is sent, because clients read a response only after they have sent everything.
 */
const refuseAnnouncedSize: RequestHandler = (request, _response, next) => {
  if (Number(request.headers['content-length'] ?? 0) > maximumDrainedBytes) {
    throw new ShoalError('too-large', tooLarge);
  }
  next();
};

/**
 * Docker's CLI reads an error's message only when the content type is exactly `application/json`, and express would
 * append a charset.
 */
function plainJson(this: Response, body: unknown): Response {
  const text = textFor(this.req.headers, `${JSON.stringify(body)}\n`);
  this.setHeader('Content-Type', 'application/json');
  this.setHeader('Content-Length', Buffer.byteLength(text));
  this.end(this.req.method === 'HEAD' ? undefined : text);
  return this;
}

function commonHeaders(host: ApiHost, engine: EngineClient): RequestHandler {
  return (_request, response, next) => {
    response.set({
      'Api-Version': `1.${engine.minor}`,
      'Docker-Experimental': 'false',
      Ostype: 'linux',
      Server: `Shoal/${host.version} (linux)`,
    });
    next();
  };
}

/** Removes the prefix /v1.NN from the path and refuses versions that are not supported. */
const versionPrefix: RequestHandler = (request, _response, next) => {
  const { version } = readTarget(request.url);
  if (version) {
    const fault = versionFault(version);
    if (fault !== undefined) throw new ShoalError('invalid-argument', fault);
    request.url = request.url.replace(/^\/v\d+\.\d+/, '').replace(/^(?!\/)/, '/');
    (request as typeof request & { apiMinor?: number }).apiMinor = version.minor;
  }
  next();
};

/** Other programs than `shoal` name no release. A ping passes, because clients don't show why a ping has failed. */
function refuseOldClient(host: ApiHost): RequestHandler {
  return (request, _response, next) => {
    const { version } = host;
    const release = request.get(clientHeader);
    if (release === undefined || request.path === '/_ping' || isSupportedBy(version, release)) return next();
    const message = `this client of Shoal ${release} is too old for the daemon, which runs Shoal ${version}: install the client of Shoal ${version}`;
    request.on('end', () => next(new ShoalError('not-supported', message))).resume();
  };
}

/**
 * Refuses requests to a locked manager before validating them. The body is read to its end first, because clients read a response
 * only after they have sent everything.
 */
function refuseWhileLocked(host: ApiHost): RequestHandler {
  return (request, _response, next) => {
    if (host.membership().kind !== 'locked' || isHandledWhileLocked(request.path)) return next();
    request.on('end', () => next(new ShoalError('locked', lockedMessage))).resume();
  };
}

/**
 * Returns Docker's message for an unsupported API version. The upper limit is Shoal's newest version. An older engine applies its own lower maximum to
 * forwarded requests.
 */
function versionFault({ major, minor }: { major: number; minor: number }): string | undefined {
  const asked = `${major}.${minor}`;
  if (major > 1 || (major === 1 && minor > maximumMinor)) {
    return `client version ${asked} is too new. Maximum supported API version is 1.${maximumMinor}`;
  }
  if (major < 1 || minor < minimumMinor) {
    return `client version ${asked} is too old. Minimum supported API version is 1.${minimumMinor}, please upgrade your client to a newer version`;
  }
  return undefined;
}

const respondNotFound: RequestHandler = () => {
  throw new ShoalError('not-found', 'page not found');
};

function sendError(host: ApiHost): ErrorRequestHandler {
  return (error: unknown, request, response, _next) => {
    if (response.headersSent) {
      host.log.warn(
        { path: request.path, error: messageOf(error) },
        'a request failed after its response had begun',
      );
      response.destroy();
      return;
    }
    const known = withCode(error);
    const { status, headers, body } = errorResponse(known, 'internal', request.headers);
    if (status === 403) scopeOf(request).record({ Result: 'refused', Reason: messageOf(error) });
    if (!isShoalError(known)) {
      host.log.error(
        { method: request.method, path: request.path, error: stackOf(error) },
        'a request failed',
      );
    }
    response.writeHead(statusOf(error) ?? status, headers).end(body);
  };
}

/** Express and its body parser throw errors with a status of their own. */
function statusOf(error: unknown): number | undefined {
  const status: unknown = (error as { status?: unknown } | undefined)?.status;
  return typeof status === 'number' && status >= 400 && status < 500 ? status : undefined;
}

function withCode(error: unknown): unknown {
  if (statusOf(error) === 413) return new ShoalError('too-large', tooLarge);
  return statusOf(error) ? new ShoalError('invalid-argument', messageOf(error)) : error;
}

function stackOf(error: unknown): string {
  return error instanceof Error ? (error.stack ?? error.message) : String(error);
}
