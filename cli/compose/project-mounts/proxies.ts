/** Keeps a proxy that finds containers through the Docker socket on one node with the services that it serves, because the socket shows only that node. */
import { isDockerSocket } from '../../../proto/options/docker-socket.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import { clusterName, isAnonymousVolumeOf, mapValues, type ProjectService } from '../project/project.ts';
import { lowestExposedPort, routeAdvice } from './proxy-routes.ts';
import { constraintsOf, deployedSpec, recordOf, type Survey, serviceOf, type Tie } from './survey.ts';

const proxyImage = /(^|\/)(traefik|nginx-proxy|docker-gen|caddy-docker-proxy)([:@]|$)/;
const dockerProvider = /providers[._]docker/i;
const usesContainerName = /-notify-(sighup|container)|"NGINX_(PROXY|DOCKER_GEN)_CONTAINER"/;

const settingsOf = (one: ProjectService) => JSON.stringify([one.entrypoint, one.command, one.environment]);
const hasKey = (map: object = {}, key: RegExp) => Object.keys(map).some((one) => key.test(one));
const hasSocket = ({ volumes }: ProjectService) => volumes?.some((one) => isDockerSocket(one.source ?? ''));
const isHidden = ({ labels }: ProjectService) => labels?.['traefik.enable'] === 'false';
const asksForProxy = (one: ProjectService) =>
  hasKey(one.environment, /^VIRTUAL_HOST/) ||
  hasKey(one.labels, /^(caddy(_\d+)?|virtual\.host)$/) ||
  (hasKey(one.labels, /^traefik\./) && !isHidden(one));
const isGlobal = ({ deploy }: ProjectService) => deploy?.mode?.startsWith('global');
const isSocketProxy = ({ image }: ProjectService) => /socket-proxy/.test(image ?? '');
const networksOf = (survey: Survey, key: string) =>
  Object.keys(serviceOf(survey, key).networks ?? {}).map(
    (one) => (survey.whole ?? survey.project).networks?.[one],
  );

function isProxy(service: ProjectService, all: readonly ProjectService[]): boolean {
  const settings = settingsOf(service);
  const isAsked = all.some(asksForProxy);
  // Traefik's swarm provider sees all nodes. If a file configures Traefik, only the place of the labels shows the provider.
  const isForSwarm = !isAsked && all.some(({ deploy }) => hasKey(deploy?.labels, /^traefik\./));
  if (!all.some(hasSocket) || /swarmmode(?!\W+false)/i.test(settings)) return false;
  if (dockerProvider.test(settings)) return true;
  if (isForSwarm || /providers[._]swarm/i.test(settings)) return false;
  // The image of a proxy that the project builds can have any name.
  const isEntry = hasSocket(service) && service.ports?.some(({ target }) => target === 80 || target === 443);
  return proxyImage.test(service.image ?? '') || (!!isEntry && isAsked && !asksForProxy(service));
}

/** The services' keys by their part in proxying. A service can have several parts. */
interface Roles {
  readonly proxies: readonly string[];
  /** The services with labels or variables for a proxy. */
  readonly asking: readonly string[];
  /** The services that a proxy of this or of another project sends requests to. */
  readonly served: readonly string[];
  /** The served services that don't run on every node. */
  readonly placed: readonly string[];
  /** The services that read the Docker socket and must see the proxy's node, such as a companion for certificates. */
  readonly helpers: readonly string[];
}

/** Returns the project with the labels that proxies need, the ties that keep a proxy with its services, and notes. */
export function decideProxies(survey: Survey) {
  const { project } = survey;
  const roles = rolesOf(survey);
  const services = mapValues(project.services, (service, key) =>
    roles.served.includes(key) ? forProxy(survey, key) : service,
  );
  return { project: { ...project, services }, ties: tiesOf(survey, roles), notes: notesOf(survey, roles) };
}

function rolesOf(survey: Survey): Roles {
  const keys = relevantKeys(survey);
  const all = keys.map((key) => serviceOf(survey, key));
  const proxies = keys.filter((key) => isProxy(serviceOf(survey, key), all));
  const others = keys.filter((key) => !proxies.includes(key));
  const asking = others.filter((key) => asksForProxy(serviceOf(survey, key)));
  const served = servedKeys(survey, others, { proxies, asking });
  const placed = served.filter((key) => !isGlobal(serviceOf(survey, key)));
  const helpers = keys.filter((key) => isHelper(serviceOf(survey, key)));
  return { proxies, asking, served, placed, helpers };
}

/** Includes services outside of `up SERVICE`, because that command must choose the same node as a later deploy of the other services. */
function relevantKeys(survey: Survey): string[] {
  const { project, whole = project } = survey;
  return Object.keys({ ...whole.services, ...project.services }).filter(
    (key) => key in project.services || deployedSpec(survey, key) || !serviceOf(survey, key).profiles?.length,
  );
}

/** `others` are all services except the proxies. */
function servedKeys(
  survey: Survey,
  others: readonly string[],
  { proxies, asking }: Pick<Roles, 'proxies' | 'asking'>,
): readonly string[] {
  // A proxy of another project can reach a service only through an external network.
  if (proxies.length === 0)
    return asking.filter((key) => networksOf(survey, key).some((network) => network?.external));
  const settings = proxies.map((key) => settingsOf(serviceOf(survey, key))).join();
  const isExposedByDefault = dockerProvider.test(settings) && !/exposedbydefault\W+false/i.test(settings);
  // By default Traefik also serves containers without labels. Most projects don't use that, so their databases stay free to move.
  const servesAll = isExposedByDefault && (asking.length === 0 || /defaultrule/i.test(settings));
  return servesAll ? others.filter((key) => !isHidden(serviceOf(survey, key))) : asking;
}

function isHelper(service: ProjectService): boolean {
  if (!hasSocket(service)) return false;
  return !isGlobal(service) || isSocketProxy(service);
}

/** Even a global proxy needs a tie, because it would answer 404 on the nodes that lack one of the services. */
function needsTie(survey: Survey, { proxies, placed }: Roles): boolean {
  return proxies.some((key) => !isGlobal(serviceOf(survey, key)) || placed.length > 0);
}

function tiesOf(survey: Survey, roles: Roles): Tie[] {
  if (!needsTie(survey, roles)) return [];
  const { proxies, helpers, placed } = roles;
  const services = [...new Set([...proxies, ...helpers, ...placed])];
  const socket: Tie = { what: `the Docker socket of ${proxies.join(', ')}`, kind: 'proxy', services };
  return [socket, ...services.flatMap((key) => unlistedVolumes(survey, key))];
}

function notesOf(survey: Survey, roles: Roles): string[] {
  const { proxies, asking, placed, helpers } = roles;
  const advice = routeAdvice(asking.map((key) => [key, serviceOf(survey, key)]));
  const placementNotes = needsTie(survey, roles)
    ? noteOn(
        proxies,
        `sees only the containers of its node, so it and its services don't move when that node is down or drained. ${advice}`,
      )
    : noteOn(
        placed.filter((key) => mayMissProxy(survey, key)),
        `a proxy in another project sees only the containers of its node. Add the constraint node.hostname==NODE with that node under deploy.placement.constraints. ${advice}`,
      );
  const nameNotes = noteOn(
    helpers.filter((key) => usesContainerName.test(settingsOf(serviceOf(survey, key)))),
    "won't find a container by its container_name. Use a label instead. For docker-gen, write -notify-filter label=LABEL. " +
      'For acme-companion, remove NGINX_PROXY_CONTAINER and NGINX_DOCKER_GEN_CONTAINER, and give the proxy the label ' +
      'com.github.nginx-proxy.nginx and docker-gen the label com.github.nginx-proxy.docker-gen',
  );
  return [...placementNotes, ...nameNotes];
}

/** Whether a service may run on another node than its proxy, and has no route instead. */
function mayMissProxy(survey: Survey, key: string): boolean {
  const hasChosenNode = /node\.(id|hostname)\s*==/.test(constraintsOf(survey, [key]).join());
  return !hasChosenNode && !serviceOf(survey, key).deploy?.labels?.['shoal.route'];
}

function noteOn(keys: readonly string[], text: string): string[] {
  return keys.length > 0 ? [`${shortList(keys, 3)}: ${text}`] : [];
}

/** Returns ties for the volumes that the deploy's mounts don't name: anonymous volumes, and those of services outside of `up SERVICE`. */
function unlistedVolumes(survey: Survey, key: string): Tie[] {
  const outside = key in survey.project.services ? undefined : deployedSpec(survey, key)?.Name;
  return survey.records.flatMap(({ Name, NodeID, Users }) => {
    const isOwn =
      isAnonymousVolumeOf(survey.stackName, key, Name) || Users.some((one) => one.Service === outside);
    const tie = { what: `volume ${Name}`, kind: 'proxy', services: [key], nodeIds: [NodeID] } as const;
    return isOwn && recordOf(survey, Name) ? tie : [];
  });
}

/** Gives a served container what a proxy reads from Compose's containers. Tasks ignore `expose`, and join the ingress network if they publish a port. */
function forProxy(survey: Survey, key: string): ProjectService {
  const service = serviceOf(survey, key);
  const networks = networksOf(survey, key);
  const project = survey.stackName;
  const { labels, environment, expose = [] } = service;
  const port = expose.length > 0 && lowestExposedPort(service);
  if (asksForProxy(service) && !hasKey(labels, /^traefik\./)) {
    const needsPort = environment?.VIRTUAL_HOST && expose.length === 1 && port;
    return needsPort ? { ...service, environment: { VIRTUAL_PORT: needsPort, ...environment } } : service;
  }
  const network = labels?.['traefik.docker.network'] ?? (networks.length === 1 && networks[0]?.name);
  const name = `${key}-${project}`.replace(/[^a-z\d]+/gi, '-');
  const needsPort = port && !hasKey(labels, /^traefik\.(tcp|udp|http\.services|port)/);
  const added = {
    // Traefik names its services and default rules after these labels. Without them, it drops a router that several replicas share.
    'com.docker.compose.project': project,
    'com.docker.compose.service': key,
    ...(network && { 'traefik.docker.network': clusterName(network) }),
    ...(needsPort && { [`traefik.http.services.${name}.loadbalancer.server.port`]: port }),
  };
  return { ...service, labels: { ...labels, ...added } };
}
