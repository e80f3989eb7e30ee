/** Decides what `shoal setup --from-swarm` does. In: the inspection of a Swarm, and the flags. Out: steps and requests, or faults. Pure. */
import type { NetworkResource } from '../../../proto/api/docker.ts';
import type { ImportBody, ImportSummary } from '../../../proto/api/stacks.ts';
import { defaultPool } from '../../../proto/networks/default-pool.ts';
import { encryptLabel } from '../../../proto/options/cluster-settings.ts';
import { wireguardPorts } from '../../../proto/options/ports.ts';
import { isLocalVolume } from '../../../proto/options/volume-mounts.ts';
import { overlaps, subnetsOf } from '../../../proto/syntax/ip-address.ts';
import { counted, shortList } from '../../../proto/syntax/wording.ts';
import { planImport, type SourceSwarm, summaryLines } from '../../import/import-plan.ts';
import { planEncryption } from '../encryption-plan.ts';
import { clusterPort, defaultDataPathPort, type Facts, isMember } from '../facts.ts';
import { hostFaults, type Release } from '../host-faults.ts';
import { firewallAdvice, firewallsOf, type Join, type Plan, planLines, preparationOf } from '../plan.ts';
import { planSocket, type SocketTarget } from '../socket-plan.ts';
import { containerSteps, gatewayNotes, imageNotes, localImages, rerunNotes, socketNotes } from './changes.ts';
import { importedTasks, layoutOf, type SourceService } from './layout.ts';
import { type Inspection, imageOf, nodeFaults, serviceFaults, swarmNodeOf, volumeUses } from './losses.ts';

export interface Choices {
  readonly release: Release;
  readonly clientVersion: string;
  readonly opensPorts: boolean;
  /** The value of --encrypt. */
  readonly encrypt?: boolean | undefined;
  readonly dockerSocket?: SocketTarget | undefined;
  /** The host name for each volume. */
  readonly volumes: ReadonlyMap<string, string>;
  /** The content of secrets by name, in base64. */
  readonly secrets: ReadonlyMap<string, string>;
  readonly acceptedLosses: readonly string[];
  /** Returns what a new cluster would answer to an import. */
  readonly preview: (body: ImportBody) => ImportSummary;
}

export type TakeoverPlan = ReturnType<typeof planTakeover>;

/** A task gets a template rendered, and a plugin may give each task another value. */
export function readableSecrets({ secrets }: SourceSwarm, given: Choices['secrets']): SourceSwarm['secrets'] {
  return secrets.filter(({ Spec }) => !Spec.Driver && !Spec.Templating && !given.has(Spec.Name));
}

/** `values` are the secrets that were read, by ID. Until then, a placeholder stands for each. */
export function planTakeover(inspection: Inspection, choices: Choices, values?: ReadonlyMap<string, string>) {
  const { swarm, hosts } = inspection;
  const readable = readableSecrets(swarm, choices.secrets);
  const read = readable.flatMap(({ ID, Spec }) => {
    const value = values ? values.get(ID) : 'AA==';
    return value ? [[Spec.Name, value] as const] : [];
  });
  const lans = hosts.flatMap(({ networks }) => networks);
  const { body: objects, untaken } = planImport(
    {
      ...swarm,
      services: swarm.services.map(withAssignedPorts),
      networks: swarm.networks.map((one) => withoutSubnets(one, lans)),
    },
    { secrets: new Map([...read, ...choices.secrets]), secretsHere: new Set(), keepSubnets: true },
  );
  const logins = swarm.services.flatMap((service) => {
    const login = inspection.images.get(imageOf(service))?.login;
    return login ? { ...login, service: service.Spec.Name } : [];
  });
  const RegistryAuth = Object.fromEntries(logins.map(({ service, header }) => [service, header]));
  const request = { ...objects, Tasks: importedTasks(swarm), RegistryAuth, IDs: objectIds(swarm) };
  const owners = chooseOwners(inspection, choices.volumes, choices.preview(request));
  const body: ImportBody = { ...request, Volumes: owners.chosen };
  const summary = choices.preview(body);
  const setup = planHosts(inspection, choices);
  const lacking = hosts.filter(({ has }) => !has.includes('kernel-wireguard')).map(({ name }) => name);
  const encryption = planEncryption(choices.encrypt, lacking);
  const socket = planSocket(hosts, choices.dockerSocket, true);
  const uses = hosts.flatMap(({ hostname, containers }) =>
    volumeUses(containers, swarm).flatMap(({ name, isAnonymous }) => (isAnonymous ? [] : { name, hostname })),
  );
  const recorded = summary.volumes;
  const unowned = uses.filter((use) => !recorded.some(({ name }) => name === use.name));
  const preparation = planLines({ ...setup, joins: [] }, { hosts, cluster: undefined }, choices.release);
  const faults = [
    ...setup.faults,
    ...socket.faults,
    ...nodeFaults(inspection),
    swarm.services.length === 0 &&
      'the Swarm has no service to take over: run "docker swarm leave --force" on each host, and then "shoal setup" without --from-swarm',
    ...serviceFaults(inspection, choices.acceptedLosses),
    ...untaken.map(({ what, why }) => `${what}: ${why}`),
    ...summary.refused.map(({ kind, name, reason }) => `${kind} ${name}: ${reason}`),
    ...owners.faults,
  ];
  return {
    setup,
    encryption,
    socket,
    images: localImages(inspection),
    body,
    layout: layoutOf(swarm),
    volumes: [...recorded, ...unowned].filter(({ name, hostname }) =>
      holdersOf(inspection, name).some((host) => host.hostname === hostname),
    ),
    faults: faults.flatMap((fault) => fault || []),
    steps: [
      ...preparation,
      ...(readable.length > 0
        ? [`read ${counted(readable.length, 'secret')} through a temporary service`]
        : []),
      'stop all tasks, which begins the outage',
      'leave the Swarm, whose state stays on its hosts',
      ...socket.steps,
      ...planLines(setup, { hosts, cluster: undefined }, choices.release).slice(preparation.length),
      ...encryption.steps,
      ...containerSteps(inspection),
      ...summaryLines({ ...summary, refused: [], labelled: summary.absent, absent: [] }, []),
      ...[...Map.groupBy(unowned, ({ name }) => name)].map(
        ([name, all]) =>
          `= volume ${name} on ${shortList([...new Set(all.map(({ hostname }) => hostname))])}: each node keeps its own`,
      ),
      'start each task on the node where it runs now',
    ],
    notes: [
      ...setup.notes,
      ...encryption.notes,
      ...socket.notes,
      ...socketNotes(inspection, socket.target === 'cluster' ? socket.hosts : []),
      ...loginNotes(logins),
      ...swarmNotes(inspection, lans),
    ],
  };
}

function objectIds({ networks, configs, secrets, services }: SourceSwarm): Record<string, string> {
  const overlays = networks.filter(({ Driver }) => Driver === 'overlay');
  return Object.fromEntries([
    ...overlays.map(({ Name, Id }) => [`network ${Name}`, Id]),
    ...configs.map(({ Spec, ID }) => [`config ${Spec.Name}`, ID]),
    ...secrets.map(({ Spec, ID }) => [`secret ${Spec.Name}`, ID]),
    ...services.map(({ Spec, ID }) => [`service ${Spec.Name}`, ID]),
  ]);
}

/** Clients know the ports that the Swarm has chosen. */
function withAssignedPorts(service: SourceService): SourceService {
  const { Spec, Endpoint } = service;
  const Ports = Spec.EndpointSpec?.Ports?.map((port) => {
    const isSame = (one: typeof port) => one.TargetPort === port.TargetPort && one.Protocol === port.Protocol;
    const assigned = Endpoint.Ports?.filter(isSame)[Spec.EndpointSpec!.Ports!.filter(isSame).indexOf(port)];
    return port.PublishedPort || !assigned ? port : assigned;
  });
  return Ports ? { ...service, Spec: { ...Spec, EndpointSpec: { ...Spec.EndpointSpec, Ports } } } : service;
}

export function overlapsAny(
  configs: Parameters<typeof subnetsOf>[0] | null,
  ranges: readonly string[],
): boolean {
  const others = subnetsOf(ranges.map((Subnet) => ({ Subnet })));
  return subnetsOf(configs ?? []).some((subnet) => others.some((other) => overlaps(subnet, other)));
}

/** Shoal's hosts have an address in each network, so a network that overlaps a LAN gets a new subnet. */
function withoutSubnets(network: NetworkResource, lans: readonly string[]): NetworkResource {
  return overlapsAny(network.IPAM?.Config, lans) ? { ...network, IPAM: {} } : network;
}

function loginNotes(logins: readonly { readonly origin: string; readonly service: string }[]): string[] {
  return [...Map.groupBy(logins, ({ origin }) => origin)].map(
    ([origin, all]) =>
      `the cluster stores the registry login of ${origin} for ${shortList(all.map(({ service }) => service))}`,
  );
}

function swarmNotes(inspection: Inspection, lans: readonly string[]): string[] {
  const { swarm } = inspection;
  const overlays = swarm.networks.filter(({ Driver }) => Driver === 'overlay');
  return [
    ...overlays.map(
      (network) =>
        !network.Ingress &&
        withoutSubnets(network, lans) !== network &&
        `network ${network.Name} gets a new subnet, because its present one overlaps a network of a host`,
    ),
    overlays.some(({ Ingress, Options }) => Ingress && Object.keys(Options ?? {}).length > 1) &&
      'the network ingress gets the default options',
    swarm.cluster.Spec.CAConfig.ExternalCAs?.length && 'the cluster gets its own certificate authority',
    ...imageNotes(inspection),
    ...rerunNotes(inspection),
    ...gatewayNotes(inspection),
  ].flatMap((note) => note || []);
}

function holdersOf({ hosts }: Inspection, name: string) {
  return hosts.flatMap(({ hostname, volumes }) =>
    volumes.filter(({ Name }) => Name === name).map((volume) => ({ hostname, ...volume })),
  );
}

/** Chooses the owners that the running tasks don't determine. */
function chooseOwners(
  inspection: Inspection,
  wished: Choices['volumes'],
  { volumes, undecided }: ImportSummary,
) {
  const chosen: Record<string, string> = {};
  const faults: string[] = [];
  const names = [...volumes.map(({ name }) => name), ...undecided];
  for (const name of new Set([...names, ...wished.keys()])) {
    const [holders, wish] = [holdersOf(inspection, name), wished.get(name)];
    const copies = holders.map(({ hostname, CreatedAt }) => `${hostname} (created ${CreatedAt})`).join(', ');
    if (wish !== undefined) {
      if (!names.includes(name))
        faults.push(`--volume ${name}: no service needs one node for a volume of this name`);
      else if (holders.some(({ hostname }) => hostname === wish)) chosen[name] = wish;
      else faults.push(`--volume ${name}: ${wish} has no copy. The copies are on ${copies || 'no node'}`);
    } else if (holders.some(({ Driver, Options }) => !isLocalVolume(Driver, Options ?? {})))
      chosen[name] = '';
    else if (!undecided.includes(name)) continue;
    else if (holders.length < 2) chosen[name] = holders[0]?.hostname ?? '';
    else
      faults.push(
        `volume ${name}: it has copies on ${copies}, and no task or several use one: look at ${holders[0]!.Mountpoint} there, and choose with --volume ${name}=HOSTNAME. All its services then run on that node, unless they have the label shoal.volume.sticky=false`,
      );
  }
  return { chosen, faults };
}

/** The nodes keep their roles and addresses, which are known to work. */
function planHosts(
  { swarm, hosts }: Inspection,
  { release, clientVersion, opensPorts }: Choices,
): Plan & { joins: Join[] } {
  const dataPathPort = swarm.cluster.DataPathPort || defaultDataPathPort;
  const swarmPorts = [`${clusterPort}/tcp`, `${dataPathPort}/udp`];
  // The hosts as they will be when they have left the Swarm. Members of a Shoal cluster have a fault already.
  const facts: Facts = {
    hosts: hosts
      .filter((host) => !isMember(host))
      .map((host) => ({
        ...host,
        has: host.has.filter((thing) => thing !== 'swarm'),
        usedPorts: host.usedPorts.filter((port) => !swarmPorts.includes(port)),
      })),
    cluster: { id: '', manager: '', nodes: [], isEncrypted: false, hasAutolock: false, dataPathPort },
  };
  const { walled, opened, openings } = firewallsOf(facts, opensPorts);
  const closed = walled.filter((one) => !opened.includes(one));
  const encrypts = swarm.networks.some(({ Options }) => Options?.encrypted !== undefined);
  const needed = closed.filter(({ host }) => encrypts && host.firewall?.kind !== 'other');
  const joins = hosts.flatMap((host): Join | [] => {
    const node = swarmNodeOf(host, swarm);
    if (!node) return [];
    const settings = {
      Availability: node.Spec.Availability,
      DataPathAddr: host.dataPathAddress,
      NodeID: node.ID,
    };
    return { host: host.name, role: node.Spec.Role, address: host.engineSwarm.NodeAddr, settings };
  });
  return {
    faults: [
      ...(release.version === clientVersion
        ? []
        : [`--package: a takeover needs this client’s release, ${clientVersion}`]),
      ...hostFaults(facts, release, false),
      ...needed.map(
        (one) =>
          `${one.host.name}: encrypted networks need other ports than with Docker: ${firewallAdvice(one)}`,
      ),
    ],
    notes: [
      ...closed
        .filter((one) => !needed.includes(one))
        .map((one) => `${one.host.name}: its firewall may lack rules. If so, ${firewallAdvice(one)}`),
      ...(encrypts
        ? [
            `encrypted networks use WireGuard, so a provider’s firewall must let ${wireguardPorts.join(',')}/udp through`,
          ]
        : []),
    ],
    openings,
    ...preparationOf(facts, release),
    joins: joins.sort((a, b) => a.role.localeCompare(b.role)),
    promotions: [],
    asksToPromote: false,
    encrypts: false,
  };
}

/** The fields of the request that creates a cluster with the Swarm's IDs and settings. Raft's and the heartbeats' settings are not comparable. */
export function clusterSettings({ cluster, nodes, networks }: SourceSwarm, firstNode: string) {
  const { Labels, Orchestration, TaskDefaults, CAConfig, EncryptionConfig } = cluster.Spec;
  const { DataPathPort, SubnetSize, DefaultAddrPool } = cluster;
  return {
    KeptIDs: {
      Cluster: cluster.ID,
      Node: firstNode,
      OtherNodes: nodes.map(({ ID }) => ID).filter((id) => id !== firstNode),
      Ingress: networks.find(({ Ingress }) => Ingress)?.Id,
    },
    // Encryption waits until the nodes have joined and tested their ports, because the Swarm has not needed those.
    Spec: {
      Labels: { ...Labels, [encryptLabel]: 'false' },
      Orchestration,
      TaskDefaults,
      CAConfig: { NodeCertExpiry: CAConfig.NodeCertExpiry },
    },
    AutoLockManagers: EncryptionConfig.AutoLockManagers,
    DataPathPort,
    ...(DefaultAddrPool?.join() !== defaultPool && { DefaultAddrPool, SubnetSize }),
  };
}
