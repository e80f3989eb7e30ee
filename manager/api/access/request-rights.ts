/** Lists the right that each handler needs, and checks whether a caller has it. Pure. Unlisted handlers are for admins only. */
import { clusterHost } from '../../../proto/images/cluster-images.ts';
import type { Caller } from '../../../proto/objects/access.ts';
import { missingGrant, needsRole } from '../../model/access/change-rights.ts';

/**
 * The rights, and who has them:
 *
 * - `view`: every user. The handler only gets the objects that the user may see.
 * - `view-all`: users who are not limited to stacks, because nodes respond with data of all stacks.
 * - `deploy`: users with the role `deploy`. The handler's changes are checked against the user's stacks and grants.
 * - `engine`: users with the grant `engine`.
 * - `admin`: users with the role `admin`.
 */
export type Right = 'view' | 'view-all' | 'deploy' | 'engine' | 'admin';

export const requestRights: Readonly<Record<string, Right>> = {
  'GET /_ping': 'view',
  'GET /version': 'view',
  'GET /info': 'view',
  'GET /events': 'view',
  'GET /swarm': 'view',
  'GET /swarm/checks': 'view-all',
  'GET /swarm/diagnosis': 'view',
  'GET /swarm/overview': 'view',
  'GET /swarm/problems': 'view',
  'GET /swarm/progress': 'view',
  'GET /swarm/routes': 'view',
  'GET /swarm/routes/logs': 'view',
  'POST /swarm/routes/renew': 'admin',
  'GET /swarm/usage': 'view',
  'GET /swarm/what-if': 'view',
  'GET /swarm/unlockkey': 'admin',
  'POST /swarm/init': 'admin',
  'POST /swarm/join': 'admin',
  'POST /swarm/leave': 'admin',
  'POST /swarm/leave/undo': 'admin',
  'POST /swarm/unlock': 'admin',
  'POST /swarm/update': 'admin',
  'POST /swarm/backup': 'admin',
  'POST /swarm/backups': 'admin',
  'POST /swarm/restore': 'admin',
  'POST /swarm/import': 'admin',

  'GET /swarm/volumes': 'view',
  'GET /swarm/volumes/:name': 'view',
  'POST /swarm/volumes/:name/remove/plan': 'deploy',
  'DELETE /swarm/volumes/:name': 'deploy',
  'GET /swarm/volume-copies': 'view',
  'DELETE /swarm/volumes/:name/copies/:node': 'deploy',
  'GET /swarm/volumes/:name/snapshots': 'deploy',
  'POST /swarm/volumes/:name/backup': 'deploy',
  'POST /swarm/volumes/:name/restore': 'deploy',
  'POST /swarm/volumes/:name/restore/plan': 'deploy',
  'POST /swarm/volumes/:name/assign': 'deploy',
  'POST /swarm/volumes/:name/move': 'deploy',
  'POST /swarm/volumes/:name/move/plan': 'deploy',
  'POST /swarm/volumes/:name/copy': 'deploy',
  'POST /swarm/volumes/:name/update': 'deploy',
  'POST /swarm/volumes/:name/cancel': 'deploy',
  'POST /swarm/volumes/:name/import': 'deploy',
  'POST /swarm/volumes/:name/export': 'deploy',
  'GET /swarm/volumes/:name/sent': 'deploy',
  'POST /swarm/volumes/:name/sent': 'deploy',
  'POST /swarm/volumes/:name/compare': 'deploy',
  'POST /swarm/volumes/host-paths': 'deploy',
  'POST /swarm/volumes/of-images': 'deploy',
  'POST /swarm/volumes/of-images/pull': 'deploy',

  'GET /swarm/images': 'view',
  // It uses the services' logins, and look-ups count towards a registry's limit.
  'GET /swarm/images/outdated': 'deploy',
  'POST /swarm/images': 'deploy',
  'POST /swarm/images/missing': 'deploy',
  'PUT /swarm/images/blobs/:digest': 'deploy',
  'DELETE /swarm/images': 'deploy',
  [`GET /distribution/${clusterHost}/*name/json`]: 'view',

  'GET /nodes': 'view',
  'GET /nodes/:id': 'view',
  'GET /nodes/:id/trace': 'view-all',
  'GET /nodes/:id/network-difference': 'view-all',
  'GET /nodes/:id/cleanup-plan': 'admin',
  'POST /nodes/:id/update': 'admin',
  'POST /nodes/:id/promote': 'admin',
  'POST /nodes/:id/prune-images': 'admin',
  'POST /nodes/:id/reboot': 'admin',
  'POST /nodes/:id/renew-certificate': 'admin',
  'POST /nodes/:id/remove/plan': 'admin',
  'DELETE /nodes/:id': 'admin',

  'GET /services': 'view',
  'GET /services/:id': 'view',
  'GET /services/:id/history': 'view',
  'GET /services/:id/logs': 'view',
  'GET /services/:id/runs': 'view',
  'GET /services/:id/why': 'view',
  'POST /services/create': 'deploy',
  'POST /services/:id/plan': 'deploy',
  'POST /services/rebalance': 'deploy',
  'POST /services/:id/rebalance': 'deploy',
  'POST /services/:id/remove/plan': 'deploy',
  'POST /services/:id/rollback': 'deploy',
  'POST /services/:id/rollback/plan': 'deploy',
  'POST /services/:id/routes/retry': 'deploy',
  'POST /services/run': 'deploy',
  'POST /services/:id/lease': 'deploy',
  'POST /services/:id/next-image': 'deploy',
  'POST /services/:id/start': 'deploy',
  'POST /services/:id/end-runs': 'deploy',
  'POST /services/:id/stop': 'deploy',
  'POST /services/:id/update': 'deploy',
  'DELETE /services/:id': 'deploy',

  'GET /tasks': 'view',
  'GET /tasks/:id': 'view',
  'GET /tasks/:id/logs': 'view',
  'GET /tasks/:id/why': 'view',
  'GET /tasks/:id/trace': 'view-all',
  'GET /containers/:id/json': 'view',
  'POST /tasks/:id/restart': 'deploy',
  'POST /tasks/:id/exec': 'deploy',
  'POST /containers/:id/exec': 'deploy',
  'POST /tasks/:id/attach': 'deploy',
  'POST /tasks/:id/start': 'deploy',
  'GET /containers/:id/archive': 'deploy',
  'PUT /containers/:id/archive': 'deploy',
  'GET /containers/:id/top': 'deploy',
  'POST /containers/:id/kill': 'deploy',
  'POST /exec/:id/start': 'deploy',
  'POST /exec/:id/resize': 'deploy',
  'GET /exec/:id/json': 'deploy',
  'GET /exec/:id/ws': 'deploy',

  'GET /stacks': 'view',
  'GET /stacks/:name': 'view',
  'GET /stacks/:name/history': 'view',
  'GET /stacks/:name/inputs': 'view',
  'GET /stacks/:name/logs': 'view',
  'GET /stacks/:name/top': 'deploy',
  'GET /stacks/:name/images': 'view',
  'POST /stacks/:name/images': 'deploy',
  'PUT /stacks/:name': 'deploy',
  'POST /stacks/:name/plan': 'deploy',
  'POST /stacks/:name/backup/prepare': 'deploy',
  'POST /stacks/:name/remove/plan': 'deploy',
  'POST /stacks/:name/rollback': 'deploy',
  'POST /stacks/:name/rollback/plan': 'deploy',
  'DELETE /stacks/:name': 'deploy',

  'GET /networks': 'view',
  'GET /networks/:id': 'view',
  'GET /networks/:id/endpoints': 'view-all',
  'POST /networks/create': 'deploy',
  'POST /networks/:id/grow': 'admin',
  'POST /networks/:id/remove/plan': 'deploy',
  'DELETE /networks/:id': 'deploy',
  'POST /networks/:id/connect': 'engine',
  'POST /networks/:id/disconnect': 'engine',
  'POST /networks/prune': 'admin',

  'GET /secrets': 'view',
  'GET /secrets/:id': 'deploy',
  'POST /secrets/create': 'deploy',
  'POST /secrets/:id/update': 'deploy',
  'POST /secrets/:id/versions': 'deploy',
  'POST /secrets/:id/rollback': 'deploy',
  'POST /secrets/:id/remove/plan': 'deploy',
  'DELETE /secrets/:id': 'deploy',
  'GET /configs': 'view',
  'GET /configs/:id': 'view',
  'POST /configs/create': 'deploy',
  'POST /configs/:id/update': 'deploy',
  'POST /configs/:id/versions': 'deploy',
  'POST /configs/:id/rollback': 'deploy',
  'POST /configs/:id/remove/plan': 'deploy',
  'DELETE /configs/:id': 'deploy',

  'GET /users/me': 'view',
  'GET /users': 'admin',
  'POST /users/create': 'admin',
  'POST /users/:name/update': 'admin',
  'POST /users/:name/renew': 'admin',
  'POST /users/:name/remove/plan': 'admin',
  'DELETE /users/:name': 'admin',
  'GET /audit': 'admin',

  'GET /swarm/webhooks': 'admin',
  'POST /swarm/webhooks': 'admin',
  'POST /swarm/webhooks/test': 'admin',
  'DELETE /swarm/webhooks/:name': 'admin',
};

/** Parameters must not contain # or a backslash, because express would then route a different path than the one checked here. */
const patterns = Object.entries(requestRights).map(([handler, right]) => ({
  pattern: new RegExp(`^${handler.replace(/:\w+/, '([^/#\\\\]+)').replace(/\*\w+/, '[^#\\\\]+')}/?$`),
  right,
}));

export interface Handler {
  readonly right: Right;
  /** The object's id or name from the request path. */
  readonly parameter: string | undefined;
}

/** Finds the cluster's handler for `path`, which must have no version prefix or query string. */
export function findHandler(method: string, path: string): Handler | undefined {
  const line = `${method === 'HEAD' ? 'GET' : method} ${path}`;
  for (const { pattern, right } of patterns) {
    const match = pattern.exec(line);
    if (match) return { right, parameter: match[1] };
  }
  return undefined;
}

/** Matches the request that the docker CLI sends before a deploy to look up an image's digest. */
const digestPath = /^\/distribution(\/\w[\w.:@-]*)+\/json$/;

/** Returns the right that an ordinary request needs in order to be forwarded to the engine. */
export function rightForEngine(method: string, path: string): Right {
  // A login changes nothing: the engine only verifies the credentials with the registry, and the client stores them.
  const isLogin = method === 'POST' && path === '/auth';
  return isLogin || (method === 'GET' && digestPath.test(path)) ? 'deploy' : 'engine';
}

/**
 * Returns a 404 message when a caller without engine access inspects an image, plugin or volume, and undefined for other requests. `docker inspect`
 * tries these kinds before services, and would stop at any error other than 404.
 */
export function missingEngineObject(method: string, path: string): string | undefined {
  const match = /^\/(?:(image|plugin)s\/(.+)\/json|(volume)s\/(.+))$/.exec(path);
  if (method !== 'GET' || !match) return undefined;
  return `No such ${match[1] ?? match[3]}: ${match[2] ?? match[4]} (only admins and users with the grant engine see the objects of the manager's engine)`;
}

export function mayUseEngine({ Role, Grants }: Caller): boolean {
  return Role === 'admin' || (Role === 'deploy' && Grants.includes('engine'));
}

/** Returns the reason for refusing `request` if the caller lacks `right`, and undefined otherwise. */
export function refusalOfRight(caller: Caller, right: Right, request: string): string | undefined {
  if (caller.Role === 'admin' || right === 'view') return undefined;
  if (right === 'view-all') {
    if (caller.Stacks.length === 0) return undefined;
    return `${request} shows all stacks, and user ${caller.Name} only has access to ${caller.Stacks.join(', ')}. Ask an admin of the cluster`;
  }
  if (caller.Role === 'view' || right === 'admin')
    return needsRole(caller, request, right === 'deploy' ? 'deploy' : 'admin');
  return missingGrant(
    caller,
    request,
    right === 'engine' ? [['engine', "uses the manager's container engine"]] : [],
  );
}

/** Whether a successful request counts as a change even if it wrote no log entry. */
export function isChange(method: string, path: string): boolean {
  if (['GET', 'HEAD', 'OPTIONS'].includes(method)) return false;
  if (/^\/nodes\/[^/]+\/(prune-images|reboot)\/?$/.test(path)) return true;
  if (/^\/(networks|swarm\/volumes)\/[^/]+\/(remove|move|restore)\/plan$/.test(path)) return false;
  // These requests only change the store, and their audit records are part of their log entries.
  if (/^\/((services|stacks|secrets|configs|nodes|users)\/|swarm\/(images|webhooks))/.test(path))
    return false;
  return !/^\/(exec\/[^/]+\/(start|resize)|containers\/[^/]+\/(resize|wait)|auth|swarm\/volumes\/(host-paths|of-images|[^/]+\/compare))$/.test(
    path,
  );
}
