/**
 * The HTTP API, compatible with the Docker Engine's. Requests about the cluster are handled here; all others are
 * forwarded to the container engine (see request-routing.ts).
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
import { errorResponse, unknownRoute } from '../../proto/api/http-errors.ts';
import { EngineClient } from '../../proto/engine/engine-client.ts';
import { lockedMessage } from '../../proto/pki/credentials.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { maximumMinor, minimumMinor } from '../../proto/runtime/version.ts';
import type { TaskExec } from '../exec/task-exec.ts';
import { Access, type Destination, type RequestHead } from './access/access.ts';
import { ApiTls, type TlsMaterial } from './access/api-tls.ts';
import { type AuditOptions, AuditTrail } from './access/audit-trail.ts';
import { peerOf } from './access/connections.ts';
import { isChange, mayUseEngine } from './access/route-rights.ts';
import type { ApiHost } from './api-host.ts';
import { createContainer, makesContainer } from './engine/container-create.ts';
import { ContainerNetworkIds, showsContainers } from './engine/container-networks.ts';
import { proxyRequest, refuseRequest } from './engine/engine-proxy.ts';
import { headOf, hijackConnection, refuseConnection } from './engine/hijack.ts';
import { auditRoutes } from './extensions/audit.ts';
import { backupRoutes } from './extensions/backups.ts';
import { dataVersionRoutes } from './extensions/config-secret-versions.ts';
import { serveExecWebSocket } from './extensions/exec-websocket.ts';
import { execIdOf, execRoutes, hijackExec, remoteTask, taskCommands } from './extensions/execs.ts';
import { historyRoutes } from './extensions/history.ts';
import { imageRoutes } from './extensions/images/images.ts';
import { blobUploadRoutes } from './extensions/images/push.ts';
import { importRoutes } from './extensions/imports.ts';
import { maintenanceRoutes } from './extensions/maintenance.ts';
import { networkEndpointRoutes } from './extensions/network-endpoints.ts';
import { networkTraceRoutes } from './extensions/network-trace.ts';
import { notificationRoutes } from './extensions/notifications/notifications.ts';
import { overviewRoutes } from './extensions/overview/overview.ts';
import { problemRoutes } from './extensions/overview/problems.ts';
import { routeListRoutes } from './extensions/overview/route-list.ts';
import { usageRoutes } from './extensions/overview/usage.ts';
import { stackRoutes } from './extensions/stacks.ts';
import { type TcpService, userRoutes } from './extensions/users.ts';
import { volumeArchiveRoutes } from './extensions/volumes/archives.ts';
import { volumeRoutes } from './extensions/volumes/volumes.ts';
import { whyRoutes } from './extensions/why.ts';
import { scopeOf, setScope } from './http/request.ts';
import { whenClosed } from './http/response-stream.ts';
import { isEngineRequest, isHandledWhileLocked, isHijacked, readTarget } from './request-routing.ts';
import { eventRoutes } from './routes/events.ts';
import { logRoutes } from './routes/logs.ts';
import { networkRoutes } from './routes/networks.ts';
import { nodeRoutes } from './routes/nodes.ts';
import { secretAndConfigRoutes } from './routes/secrets-and-configs.ts';
import { serviceRoutes } from './routes/services.ts';
import { swarmRoutes } from './routes/swarm.ts';
import { systemRoutes } from './routes/system.ts';
import { taskRoutes } from './routes/tasks.ts';

/** More than any spec needs: a config of 1000 KiB is about 1.3 MiB in base64. */
const maximumBodyBytes = 4 * 1024 * 1024;
const maximumDrainedBytes = 64 * 1024 * 1024;
const maximumLineBytes = 16 * 1024;
const tooLarge = `the request's body is larger than ${maximumBodyBytes} bytes`;

/** How a listener handles its connections. */
export interface Api {
  /** Handles one request. */
  readonly respond: RequestListener;
  /**
   * Hijacks a connection whose first bytes are `first` if its request asks for a raw stream. Returns whether it did.
   */
  hijack(connection: Duplex, first: Buffer): boolean;
  /**
   * Hijacks the connection of a request with the header `Upgrade` and returns undefined. Otherwise it returns the
   * bytes of the same request without that header, to be served as an ordinary request: a server need not grant an
   * upgrade.
   */
  upgrade(request: IncomingMessage, connection: Duplex, rest: Buffer): Buffer | undefined;
  /** For a TCP listener. Without `material` it shows a certificate of the cluster and accepts only its users. */
  tlsWith(material: TlsMaterial | undefined): ApiTls;
}

export interface ApiOptions {
  readonly audit?: AuditOptions;
  readonly tcp?: TcpService;
}

/** The API for `host`. */
export function createApi(host: ApiHost, options: ApiOptions = {}): Api {
  const engine = new EngineClient(host);
  const app = createApp(host, engine, options.tcp);
  const trail = new AuditTrail(host, options.audit ?? { node: '' });
  const access = new Access(host, trail);
  const networkIds = new ContainerNetworkIds(engine);
  const translate = (text: string) => networkIds.translate(text);
  const isForEngine = (target: string): boolean => {
    const { path, version } = readTarget(target);
    if (execOf(path) || remoteTask(host, path)) return false;
    return isEngineRequest(path) && (!version || versionFault(version) === undefined);
  };
  /** The exec session in a path, if it was created at this manager and not at its engine. */
  const execOf = (path: string): { id: string; commands: TaskExec } | undefined => {
    const id = execIdOf(path);
    const commands = id === undefined ? undefined : taskCommands(host);
    return id !== undefined && commands?.has(id) ? { id, commands } : undefined;
  };
  const respond = async (request: IncomingMessage, response: ServerResponse): Promise<void> => {
    const { method = '', url = '', socket } = request;
    const { path } = readTarget(url);
    // Access control and the audit log each add one to those of a forwarded response.
    response.setMaxListeners(response.getMaxListeners() + 2);
    const admitted = await access.admit(request, socket, isForEngine(url) ? 'engine' : 'cluster', response);
    setScope(request, admitted.scope);
    whenClosed(response, () => {
      if (response.statusCode >= 300 || !isChange(method, path)) return;
      const unknown = { Result: 'failed', Reason: 'the client did not wait for the result' } as const;
      admitted.scope.record(response.headersSent ? { Result: 'done' } : unknown);
    });
    // Our clients have one version, which old engines refuse. This response is the same in all.
    if (path.startsWith('/distribution/') && admitted.isForEngine) request.url = url.slice(url.indexOf(path));
    if (!admitted.isForEngine) app(request, response);
    else if (makesContainer(method, path)) await createContainer(host, engine, request, response);
    else
      await proxyRequest(
        engine,
        request,
        response,
        host.log,
        showsContainers(method, path) ? { translate } : {},
      );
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
      // A user's headers have to be checked first. Docker's clients then get the stream by `Upgrade`.
      if (peerOf(connection)?.kind === 'user') return false;
      const match = /^([A-Z]+) (\S+) HTTP\/1\.[01]\r\n/.exec(first.toString('latin1', 0, maximumLineBytes));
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
        return Buffer.concat([headOf(request, ['connection', 'upgrade', 'http2-settings']), rest]);
      }
      const sent = Buffer.concat([headOf(request), rest]);
      void takeOver(request, connection, 'raw-engine', () => hijackConnection(connection, sent, engine));
      return undefined;
    },
    tlsWith: (material) => new ApiTls(host, trail, material),
  };
}

/** The cluster's routes. */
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
  app.use(refuseWhileLocked(host));
  app.use(backupRoutes(host));
  app.use(importRoutes(host));
  app.use(volumeArchiveRoutes(host));
  app.use(blobUploadRoutes(host));
  app.use(refuseAnnouncedSize);
  app.use(express.raw({ type: () => true, limit: maximumBodyBytes }));
  app.use(systemRoutes(host, engine));
  app.use(routesWithEngine(host, engine));
  app.use(userRoutes(host, tcp));
  const resources = [
    swarmRoutes,
    nodeRoutes,
    // Before services and tasks, because these paths begin with theirs.
    logRoutes,
    serviceRoutes,
    taskRoutes,
    execRoutes,
    whyRoutes,
    maintenanceRoutes,
    overviewRoutes,
    problemRoutes,
    routeListRoutes,
    usageRoutes,
    networkEndpointRoutes,
    networkTraceRoutes,
    dataVersionRoutes,
    historyRoutes,
    secretAndConfigRoutes,
    stackRoutes,
    volumeRoutes,
    imageRoutes,
    notificationRoutes,
    auditRoutes,
  ];
  for (const routes of resources) app.use(routes(host));
  app.use(respondNotFound);
  app.use(sendError(host));
  return app;
}

/** Networks and events are also the engine's. Callers without access to it get only the cluster's part. */
function routesWithEngine(host: ApiHost, engine: EngineClient): Router[] {
  const refusal =
    "this request is for the manager's container engine, which needs the role admin or the grant engine. Networks of the cluster have the driver overlay";
  const connectEngine = () => Promise.reject(new ShoalError('permission-denied', refusal));
  const closed = new EngineClient({ clock: host.clock, connectEngine });
  return [engine, closed].map((client) => {
    const choose: RequestHandler = (request, _response, next) =>
      next(mayUseEngine(scopeOf(request).caller) === (client === engine) ? undefined : 'router');
    return Router().use(choose, networkRoutes(host, client), eventRoutes(host, client));
  });
}

/**
 * Refuses a body at once when its Content-Length is far too large. Smaller ones that are still too large are read to
 * their end before the error is sent, because clients read a response only after they have sent everything.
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
  const text = `${JSON.stringify(body)}\n`;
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

/**
 * Refuses requests to a locked manager before anything in them is checked. The body is read to its end first, because
 * clients read a response only after they have sent everything.
 */
function refuseWhileLocked(host: ApiHost): RequestHandler {
  return (request, _response, next) => {
    if (host.membership().kind !== 'locked' || isHandledWhileLocked(request.path)) return next();
    request.on('end', () => next(new ShoalError('locked', lockedMessage))).resume();
  };
}

/**
 * Why a version is not supported, in Docker's words. The limit is this API's newest version; an older engine refuses
 * its requests itself.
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
  throw new ShoalError('not-found', unknownRoute);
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
    const { status, headers, body } = errorResponse(known, 'internal');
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
