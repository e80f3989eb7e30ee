/** Decides who answers a request on the host's Docker socket. Pure. In: the method and the target. Out: its route. */
import {
  isClusterExec,
  isEngineRequest,
  makesContainer,
  readTarget,
  removedVolumeIn,
  showsContainers,
  taskIdIn,
} from '../../../manager/api/request-destination.ts';
import { maximumMinor, minimumMinor } from '../../../proto/runtime/version.ts';
import type { RequestHead } from './requests.ts';

export type Route =
  | { readonly to: 'engine'; readonly isPing?: true }
  | {
      readonly to: 'shoald';
      /** How long shoald may have been absent before the request stops waiting for it. */
      readonly patienceMs: number;
      readonly otherwise: Fallback;
    };

/**
 * What happens without shoald:
 * - `engine`: the engine answers.
 * - `engine-until-back`: the engine answers, but the stream ends when shoald is back, so that the client asks again and gets the cluster's events.
 * - `engine-info`: the engine answers, with an error as the state of the Swarm. Otherwise tools would take the host for a single engine.
 * - `refusal`: the engine must not get the request, because a script could then start a second cluster in it.
 */
export type Fallback = 'engine' | 'engine-until-back' | 'engine-info' | 'refusal';

/** Long enough for a restart of shoald, which an upgrade needs. */
const restartMs = 10_000;
const engineEventTypes = ['builder', 'container', 'daemon', 'image', 'plugin', 'volume'];
const toEngine: Route = { to: 'engine' };

export function routeOf(request: Pick<RequestHead, 'method' | 'target' | 'userAgent'>): Route {
  const { path, version } = readTarget(request.target);
  const filters = new URLSearchParams(request.target.split('?')[1]).get('filters');
  // These are the two requests of `docker ps`, which a way through shoald would slow down. It shows no network's ID, so it needs no translation.
  if (path === '/_ping') return { to: 'engine', isPing: true };
  if (path === '/containers/json' && !filters && request.userAgent.startsWith('Docker-Client/'))
    return toEngine;
  const route = routeOfPath(request.method, path, filters);
  const isKnownVersion = !version || (version.minor >= minimumMinor && version.minor <= maximumMinor);
  return isKnownVersion || (route.to === 'shoald' && route.otherwise === 'refusal') ? route : toEngine;
}

/** Without the header `Swarm`, clients ask /info. They must also choose a version of the API that shoald knows. */
export function clusterPing(engineResponse: string): string {
  return engineResponse
    .replace(/^Swarm: .*\r\n/im, '')
    .replace(/(?<=^Api-Version: 1\.)\d+/im, (minor) => String(Math.min(Number(minor), maximumMinor)));
}

function routeOfPath(method: string, path: string, filters: string | null): Route {
  const atOnce = (otherwise: Fallback): Route => ({ to: 'shoald', patienceMs: 0, otherwise });
  const afterRestart = (otherwise: Fallback): Route => ({ to: 'shoald', patienceMs: restartMs, otherwise });
  if (path === '/version' || showsContainers(method, path) || taskIdIn(path)) return atOnce('engine');
  if (removedVolumeIn(method, path)) return atOnce('engine');
  if (path === '/info') return afterRestart('engine-info');
  if (path === '/events') return asksOnlyEngine(filters) ? toEngine : atOnce('engine-until-back');
  if (makesContainer(method, path) || /^\/networks(\/|$)/.test(path)) return afterRestart('engine');
  return isEngineRequest(path) && !isClusterExec(path) ? toEngine : afterRestart('refusal');
}

/** Such a stream of events then outlasts a restart of shoald, as Compose and proxies expect. */
function asksOnlyEngine(filters: string | null): boolean {
  try {
    const { type } = JSON.parse(filters ?? '');
    const types = Array.isArray(type) ? type : Object.keys(type);
    return types.length > 0 && types.every((one) => engineEventTypes.includes(one));
  } catch {
    return false;
  }
}
