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

/** Returns the project with the labels that proxies need, the ties that keep a proxy with its services, and notes. */
export function decideProxies(survey: Survey) {
  const { project, whole = project } = survey;
  const of = (key: string) => serviceOf(survey, key);
  const isGlobal = (key: string) => of(key).deploy?.mode?.startsWith('global');
  // `up SERVICE` must choose the same node as a later deploy of the other services.
  const keys = Object.keys({ ...whole.services, ...project.services }).filter(
    (key) => key in project.services || deployedSpec(survey, key) || !of(key).profiles?.length,
  );
  const all = keys.map(of);
  const proxies = keys.filter((key) => isProxy(of(key), all));
  const settings = proxies.map(of).map(settingsOf).join();
  const asking = keys.filter((key) => asksForProxy(of(key)) && !proxies.includes(key));
  // By default Traefik also serves containers without labels. Most projects don't use that, so their databases stay free to move.
  const isOpen = dockerProvider.test(settings) && !/exposedbydefault\W+false/i.test(settings);
  const servesAll = isOpen && (asking.length === 0 || /defaultrule/i.test(settings));
  const served = servesAll
    ? keys.filter((key) => !isHidden(of(key)) && !proxies.includes(key))
    : asking.filter((key) => proxies.length > 0 || networksOf(survey, key).some((one) => one?.external));
  const placed = served.filter((key) => !isGlobal(key));
  const helpers = keys.filter(
    (key) => hasSocket(of(key)) && (!isGlobal(key) || /socket-proxy/.test(`${of(key).image}`)),
  );
  // A global proxy would answer 404 on the nodes that lack one of the services.
  const isTied = proxies.some((key) => !isGlobal(key) || placed.length > 0);
  const services = isTied ? [...new Set([...proxies, ...helpers, ...placed])] : [];
  const ties = services.flatMap((key) => unlistedVolumes(survey, key));
  if (isTied) ties.unshift({ what: `the Docker socket of ${proxies.join(', ')}`, kind: 'proxy', services });
  const isChosen = (key: string) => /node\.(id|hostname)\s*==/.test(constraintsOf(survey, [key]).join());
  const loose = placed.filter((key) => !isTied && !isChosen(key) && !of(key).deploy?.labels?.['shoal.route']);
  const advice = routeAdvice(asking.map((key) => [key, of(key)]));
  const notes = [
    [
      isTied ? proxies : [],
      `sees only the containers of its node, so it and its services don't move when that node is down or drained. ${advice}`,
    ],
    [
      loose,
      `a proxy in another project sees only the containers of its node. Add the constraint node.hostname==NODE with that node under deploy.placement.constraints. ${advice}`,
    ],
    [
      helpers.filter((key) => usesContainerName.test(settingsOf(of(key)))),
      "won't find a container by its container_name. Use a label instead (docs/compose.md#proxies)",
    ],
  ] as const;
  const labelled = mapValues(project.services, (service, key) =>
    served.includes(key) ? forProxy(survey, key) : service,
  );
  return {
    project: { ...project, services: labelled },
    ties,
    notes: notes.flatMap(([names, text]) => (names.length > 0 ? `${shortList(names, 3)}: ${text}` : [])),
  };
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
  const [service, networks, project] = [serviceOf(survey, key), networksOf(survey, key), survey.stackName];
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
