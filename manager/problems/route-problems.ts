/** Finds nodes that fail to serve routes, and host names whose certificates fail or expire. Pure. */
import type { Problem, Remedy } from '../../proto/api/problems.ts';
import type { RouteNode } from '../../proto/api/routes.ts';
import { nodeName, type RouteCause, type RouteServerStatus } from '../../proto/objects/node.ts';
import { type Service, stackLabel } from '../../proto/objects/objects.ts';
import { readOnly } from '../../proto/problems/remedies.ts';
import { servesRoutesLabel } from '../../proto/routes/settings.ts';
import { expiryOf } from '../../proto/syntax/duration.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../proto/syntax/wording.ts';
import { type HostCertificate, quietRemovals } from '../model/kinds/certificates.ts';
import { type NamedNode, namedNodes } from '../model/named-nodes.ts';
import { changedAtMs, type Details, problemOf, serviceObject, theCluster } from '../model/problem.ts';
import {
  certificateOf,
  hookOutputText,
  ownFailureOf,
  replaceCertificateCommand,
  routeNodes,
} from '../model/routes/route-listing.ts';
import { whyCannotServeRoutes } from '../model/routes/route-servers.ts';
import { withWildcard } from '../model/routes/wildcard-certificates.ts';
import type { View } from '../model/view.ts';

/** How long a node may take to start HAProxy. */
const startMs = 30_000;
/** How long a program without a health check may take to open its port. */
const listenMs = 60_000;
/** A first failure gets this grace period, because it often comes from a DNS record that is not visible yet. */
const firstFailureMs = 5 * 60_000;
const expiryWarningMs = 14 * 24 * 3_600_000;

export function routeProblems(view: View, now: number): Problem[] {
  const services = view.find('service', 'routes', 'true');
  if (services.length === 0) return leftRecordProblems(view);
  const routedSinceMs = services.reduce((first, service) => Math.min(first, changedAtMs(service)), now);
  const named = new Map(namedNodes(view.list('node')).map((one) => [one.node.ID, one]));
  const servers = routeNodes(view).map((server): Server => {
    const node = named.get(server.ID)!;
    const sinceMs = Math.max(routedSinceMs, changedAtMs(node.node));
    return { ...server, ...node, sinceMs, isNew: server.State === 'starting' && now - sinceMs < startMs };
  });
  const faults = [...refusedHosts(view, servers, now), ...certificateFaults(view, now)];
  return [
    ...unservedProblems(view, servers, [...named.values()], now),
    ...servers.flatMap((server) => serverProblems(server, servers.length > 1)),
    ...[...Map.groupBy(faults, ({ service, topic }) => `${service.ID} ${topic}`).values()].map(hostProblem),
    ...leftRecordProblems(view),
  ];
}

/** This problem belongs to the cluster, because the record's route may be gone. Only admins learn the names, which may be any stack's. */
function leftRecordProblems(view: View): Problem[] {
  const left = view
    .list('certificate')
    .flatMap(({ TxtRecord }) =>
      TxtRecord && (TxtRecord.Failure?.Count ?? 0) >= quietRemovals ? TxtRecord : [],
    );
  if (!left[0]?.Failure) return [];
  const { Message, Output, Since } = left[0].Failure;
  const values = shortList(left.map(({ Name, Value }) => `${Name} "${Value}"`));
  return [
    problemOf(theCluster, 'certificate', {
      topic: 'txt-records',
      Cause: `the DNS hook can’t remove its TXT records: ${Message}`,
      AdminDetail: `left in DNS: ${values}${Output && `; ${hookOutputText(Output)}`}`,
      Advice: [
        {
          Text: 'correct the hook or its secret, or remove the records at the provider; the removal is retried',
        },
      ],
      sinceMs: Date.parse(Since),
    }),
  ];
}

interface Server extends RouteNode, NamedNode {
  readonly sinceMs: number;
  readonly isNew: boolean;
}

function unservedProblems(
  view: View,
  servers: readonly Server[],
  nodes: readonly NamedNode[],
  sinceMs: number,
): Problem[] {
  if (servers.some(({ State, isNew }) => State === 'serving' || isNew)) return [];
  const [first] = servers;
  const reason = first
    ? `${first.name}${servers.length > 1 ? ', for example' : ''}: ${first.Problems[0]?.Message ?? 'HAProxy has not started'}`
    : `all nodes have the label ${servesRoutesLabel}=false`;
  const other = nodes.find(
    ({ node: { ID, Status } }) =>
      Status.State === 'ready' &&
      !servers.some((one) => one.ID === ID) &&
      !whyCannotServeRoutes(view, view.get('node', ID)!),
  );
  return [
    problemOf(theCluster, 'route', {
      Cause: `no node serves routes (${reason})`,
      Advice: [
        ...(first ? [readOnly('to see the reason for each node', `${shoal} route ls`)] : []),
        ...(other
          ? [
              {
                Text: `to serve the routes on ${other.name} (their host names must then point to that node)`,
                Command: `${shoal} node update --label-add ${servesRoutesLabel}=true ${other.reference}`,
              },
            ]
          : []),
      ],
      sinceMs,
    }),
  ];
}

/** These remedies replace the agent's remedies, which always suggest using other nodes. The managers suggest other nodes only if there are any. */
const hostRemedies = new Map<string | undefined, string>([
  ['start-failed', 'remove the cause'],
  ['port-denied', 'allow shoald to open it'],
  ['port-taken', 'stop that program'],
] satisfies [RouteCause, string][]);

/** Only plain words are accepted as flags, so that an agent can't make the managers recommend an arbitrary command. */
function reportedAdvice(
  { Cause, UpdateFlags = '', Remedy }: RouteServerStatus['Problems'][number],
  host?: string,
): Remedy[] {
  if (/^[\w ./=*-]+$/.test(UpdateFlags))
    return [{ Text: 'to resolve the conflict', Command: `${shoal} service update ${UpdateFlags}` }];
  if (host && Cause === 'not-installed')
    return [{ Text: 'to install it', Command: 'apt-get install haproxy', Host: host }];
  const text = hostRemedies.get(Cause) ?? Remedy;
  return text ? [{ Text: `${host ? `on ${host}: ` : ''}${text}` }] : [];
}

function serverProblems(
  { node, name, reference, State, Problems, sinceMs, isNew }: Server,
  hasOthers: boolean,
): Problem[] {
  const found = (Cause: string, Advice: Remedy[], startMs = sinceMs) =>
    problemOf({ Type: 'node', ID: node.ID, Name: name }, 'route', { Cause, Advice, sinceMs: startMs });
  const exclude = {
    Text: 'if it does not need to serve routes',
    Command: `${shoal} node update --label-add ${servesRoutesLabel}=false ${reference}`,
  };
  // A down node is already listed as a separate problem.
  if (node.Status.State !== 'ready' || isNew) return [];
  if (State === 'starting')
    return [
      found('it does not serve routes: HAProxy has not started', [
        readOnly('to see why', 'journalctl -u shoald', nodeName(node)),
      ]),
    ];
  if (State === 'unable') {
    const isLabelled = node.Spec.Labels[servesRoutesLabel] === 'true';
    const cause = `it has the label ${servesRoutesLabel}=true, but can’t serve routes: ${Problems[0]!.Message}`;
    return isLabelled ? [found(cause, [exclude])] : [];
  }
  return (node.RouteServer?.Problems ?? [])
    .filter(({ Host }) => Host === undefined)
    .map((problem) =>
      found(
        State === 'serving' ? problem.Message : `it does not serve routes: ${problem.Message}`,
        [...reportedAdvice(problem, nodeName(node)), ...(State === 'serving' || !hasOthers ? [] : [exclude])],
        Date.parse(problem.Since),
      ),
    );
}

/** A fault of one host name. A service's faults with the same topic are combined into one problem. */
interface HostFault extends Pick<Details, 'Advice' | 'sinceMs' | 'isPlanned' | 'AdminDetail'> {
  readonly topic: 'route' | 'order' | 'renewal' | 'own-certificate' | 'expiry';
  readonly service: Service;
  readonly host: string;
  /** When there are several faults, the problem describes the fault with the lowest rank. */
  readonly rank: number;
  readonly cause: (hosts: string) => string;
}

function hostProblem(faults: readonly HostFault[]): Problem {
  const sorted = faults.toSorted((a, b) => a.rank - b.rank);
  const { service, topic, cause, Advice, AdminDetail } = sorted[0]!;
  // A node's message and remedy fit only their own route, so other faults are shown once this one is fixed.
  const named = topic === 'route' ? sorted.filter((one) => one.cause('') === cause('')) : sorted;
  return problemOf(serviceObject(service), topic === 'route' ? 'route' : 'certificate', {
    topic,
    Cause: cause(shortList([...new Set(named.map(({ host }) => host))])),
    Advice,
    AdminDetail,
    sinceMs: faults.reduce((first, { sinceMs }) => Math.min(first, sinceMs), Infinity),
    isPlanned: faults.every(({ isPlanned }) => isPlanned),
  });
}

/** Services that share a host name share its problems, so the problems are listed for only one service per stack. */
function oneOfEachStack(services: readonly Service[]): Service[] {
  return [...Map.groupBy(services, ({ Spec }) => Spec.Labels[stackLabel] ?? '').values()].map(
    ([first]) => first!,
  );
}

function refusedHosts(view: View, servers: readonly Server[], now: number): HostFault[] {
  const reports = servers
    .filter(({ State }) => State !== 'unable')
    .flatMap(({ node, name }) => node.RouteServer?.Problems.map((problem) => ({ ...problem, name })) ?? []);
  return [...Map.groupBy(reports, ({ Host, Service }) => `${Host} ${Service}`).values()].flatMap((group) => {
    const { Host: host, Service, Message, Cause, Since } = group[0]!;
    if (host === undefined) return [];
    const nodes = shortList([...new Set(group.map(({ name }) => name))]);
    const services = Service
      ? view.find('service', 'name', Service)
      : view.find('service', 'routeHost', host);
    return oneOfEachStack(services).map((service) => ({
      topic: 'route',
      service,
      host,
      rank: 0,
      cause: (hosts) => `${hosts} on ${nodes}: ${Message}`,
      Advice:
        Cause === 'certificate'
          ? [{ Text: `replace the certificate: ${replaceCertificateCommand(service)}` }]
          : reportedAdvice(group[0]!),
      sinceMs: Date.parse(Since),
      isPlanned: Service !== undefined && now - Date.parse(Since) < listenMs,
    }));
  });
}

function certificateFaults(view: View, now: number): HostFault[] {
  return view
    .list('certificate')
    .map((record) => withWildcard(view, record))
    .filter(
      (record) =>
        record.Failure || record.OwnFailure || !(record.Own ?? record.Issued) || warnsFromMs(record) <= now,
    )
    .flatMap((record) => {
      // Put services that specify certificate secrets first, so that faults in the secrets are reported for those services.
      const services = view.find('service', 'routeHost', record.ID);
      const owners = services.filter((service) => ownFailureOf(service, record));
      return oneOfEachStack([...owners, ...services]).flatMap((service) =>
        faultsOf(view, service, record, now),
      );
    });
}

/** A short-lived certificate is normally renewed after two thirds of its lifetime, so it gets no warning before then. */
function warnsFromMs({ Own, Issued }: HostCertificate): number {
  const served = Own ?? Issued;
  if (!served) return Infinity;
  const [beginMs, endMs] = [Date.parse(served.NotBefore), Date.parse(served.NotAfter)];
  return endMs - Math.min(expiryWarningMs, (endMs - beginMs) / 6);
}

function faultsOf(view: View, service: Service, record: HostCertificate, now: number): HostFault[] {
  const { State, Served, IsAwaited, Reason, Remedy, RetryAt, HookOutput, Wildcard } = certificateOf(
    view,
    service,
    record.ID,
  );
  const endMs = Date.parse(Served?.NotAfter ?? '') || 0;
  const isExpiring = warnsFromMs(record) <= now;
  const shared = { service, host: record.ID, rank: endMs, Advice: Remedy ? [{ Text: Remedy }] : [] };
  const outage = IsAwaited ? ', so requests get 503' : '';
  const left = Served ? `; the certificate in use ${expiryOf(endMs - now)}` : outage;
  const ownFailure = ownFailureOf(service, record);
  if (ownFailure) {
    const cause = (hosts: string) => `its own certificate for ${hosts} can’t be used${left}: ${Reason}`;
    return [{ ...shared, topic: 'own-certificate', cause, sinceMs: Date.parse(ownFailure.Since) }];
  }
  if (State === 'failing' && record.Failure) {
    const { Since, Kind, Count, Refusals = 0 } = record.Failure;
    // If no node serves routes, that is reported once for the cluster instead of for each host name.
    if (Kind === 'nodes' && !isExpiring) return [];
    const sinceMs = Date.parse(Since);
    return [
      {
        ...shared,
        topic: Served ? 'renewal' : 'order',
        cause: (hosts) =>
          `the certificate for ${hosts}${record.IsCovered ? ` (${Wildcard})` : ''} can’t be ${Served ? 'renewed' : 'ordered'}${left}: ${Reason}`,
        Advice: [
          ...shared.Advice,
          ...(RetryAt ? [{ Text: `the order is retried at ${RetryAt.replace(/\.\d+Z$/, 'Z')}` }] : []),
        ],
        AdminDetail: HookOutput && hookOutputText(HookOutput),
        sinceMs,
        isPlanned: (Kind === 'hook' ? Count : Refusals) <= 1 && now - sinceMs < firstFailureMs && !isExpiring,
      },
    ];
  }
  if (State === 'none' && IsAwaited) {
    const cause = (hosts: string) => `the certificate for ${hosts} can’t be ordered${left}: ${Reason}`;
    return [{ ...shared, topic: 'order', cause, sinceMs: Date.parse(record.CreatedAt) }];
  }
  if (!isExpiring) return [];
  const isOwn = Served?.Source === 'own';
  const why = isOwn ? '' : `, and has not been renewed${Reason ? `: ${Reason}` : ''}`;
  const Text = isOwn ? `to replace it: ${replaceCertificateCommand(service)}` : Remedy;
  return [
    {
      ...shared,
      topic: 'expiry',
      cause: (hosts) =>
        `${isOwn ? 'its own' : 'the'} certificate for ${hosts} ${expiryOf(endMs - now)}${why}`,
      Advice: [Text ? { Text } : readOnly('to see the state of its order', `${shoal} route ls`)],
      sinceMs: warnsFromMs(record),
    },
  ];
}
