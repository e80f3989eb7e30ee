/**
 * Access control for the API. In: a request on a connection that a listener has registered. Out: the caller's scope for the handlers, or a refusal. Both
 * outcomes are recorded in the audit log. The rules are in request-rights.ts and in model/access.
 */
import type { IncomingMessage, ServerResponse } from 'node:http';
import { unescape as decodeParameter } from 'node:querystring';
import type { Duplex } from 'node:stream';
import { isFromOtherSite } from '../../../proto/api/request-origin.ts';
import type { Caller } from '../../../proto/objects/access.ts';
import { sameValue } from '../../../proto/objects/spec-normalization.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { refusalOfExec } from '../../model/access/change-rights.ts';
import type { ApiHost } from '../api-host.ts';
import { unrestrictedCluster } from '../http/request.ts';
import { whenClosed } from '../http/response-stream.ts';
import { readTarget } from '../request-destination.ts';
import type { AuditTrail } from './audit-trail.ts';
import { authenticate } from './authentication.ts';
import { CallerScope } from './caller-scope.ts';
import { peerOf } from './connections.ts';
import {
  findHandler,
  type Handler,
  mayUseEngine,
  missingEngineObject,
  refusalOfRight,
  rightForEngine,
} from './request-rights.ts';
import { refusalOfTarget } from './target-check.ts';

/** Who handles a request. `raw-engine` is a raw connection to the engine, on which the client could send any further request. */
export type Destination = 'cluster' | 'engine' | 'raw-engine';

export type RequestHead = Pick<IncomingMessage, 'method' | 'url' | 'headers'>;

export interface Admission {
  readonly scope: CallerScope;
  readonly isForEngine: boolean;
}

export class Access {
  readonly #host: ApiHost;
  readonly #trail: AuditTrail;

  constructor(host: ApiHost, trail: AuditTrail) {
    this.#host = host;
    this.#trail = trail;
  }

  /** Checks the caller's access. Rejects with the ShoalError that the client must get as the response. */
  async admit(
    { method = '', url = '', headers }: RequestHead,
    socket: Duplex,
    destination: Destination,
    exchange: ServerResponse | Duplex,
  ): Promise<Admission> {
    const peer = peerOf(socket);
    if (!peer) throw new ShoalError('unauthenticated', 'this connection is not from an API listener');
    const { path } = readTarget(url);
    const isRead = method === 'GET' || method === 'HEAD';
    const origin = { User: peer.name, Address: peer.address, Request: `${method} ${path}` };
    if (peer.kind === 'trusted') {
      const isForEngine = destination !== 'cluster';
      const mayBeRecorded = !isRead && (!isForEngine || this.#trail.keepsRecords());
      const name = Promise.resolve(mayBeRecorded ? peer.identify?.() : undefined);
      const exact = name.then((User = peer.name) => ({ ...origin, User }));
      const caller: Caller = { Name: peer.name, Role: 'admin', Stacks: [], Grants: [] };
      return { scope: new CallerScope(caller, exact, this.#trail, isRead), isForEngine };
    }
    // This call waits for everything the leader has committed, so a user's removal takes effect at once on every manager.
    const { store, commands } = await unrestrictedCluster(this.#host);
    const currentUser = () => authenticate(store, peer, this.#host.clock.now());
    const user = currentUser();
    if (typeof user === 'string') {
      this.#trail.add(origin, { Result: 'refused', Reason: user });
      throw new ShoalError('unauthenticated', user);
    }
    const scope = new CallerScope(user, Promise.resolve(origin), this.#trail, isRead);
    // Cross-site requests are refused, because a browser presents the dashboard's client certificate to the API's other ports
    // too.
    if (isFromOtherSite(headers, 'https'))
      scope.require('the API accepts no requests from pages of other sites');
    const handler = findHandler(method, path);
    // For users without engine access, requests for a task's container are handled by the cluster even if the task is on this
    // node.
    const isForEngine =
      destination === 'raw-engine' || (destination === 'engine' && (mayUseEngine(user) || !handler));
    const missing = isForEngine && !mayUseEngine(user) ? missingEngineObject(method, path) : undefined;
    if (missing !== undefined) throw new ShoalError('not-found', missing);
    const engineRight = destination === 'engine' ? rightForEngine(method, path) : 'engine';
    scope.require(
      refusalOfRight(user, isForEngine ? engineRight : (handler?.right ?? 'admin'), origin.Request),
    );
    const name = isForEngine ? undefined : parameterOf(handler);
    const resource = path.replace(/^\/swarm(?=\/volumes\/)/, '').split('/')[1]!;
    if (name !== undefined && resource === 'exec') {
      const { task, command } = commands.inspect(name);
      scope.require(refusalOfExec(store, user, store.get('task', task.id), command.privileged));
    } else if (name !== undefined && user.Role !== 'admin') {
      scope.require(refusalOfTarget(store, user, { resource, name, isRead }));
    }
    // Changing a user closes that user's connections. The request that made the change is exempt, so that admins can renew their own certificates.
    const isOwnChange = () => resource === 'users' && scope.isRecorded;
    const stop = store.onCommit(() => {
      if (!sameValue(currentUser(), user) && !isOwnChange()) socket.destroy();
    });
    whenClosed(exchange, stop);
    return { scope, isForEngine };
  }
}

function parameterOf(handler: Handler | undefined): string | undefined {
  return handler?.parameter === undefined ? undefined : decodeParameter(handler.parameter);
}
