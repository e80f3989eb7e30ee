/**
 * Turns the objects of a Docker Swarm into a request to Shoal's managers. In: the swarm's objects. Out: specs that refer to objects by name, and the
 * objects that can't be imported, each with a reason and a remedy. Pure. The manager handles objects that already exist.
 */

import type { ListedNode, NetworkResource } from '../../proto/api/docker.ts';
import type { ImportBody, ImportedTask, ImportSummary } from '../../proto/api/stacks.ts';
import { defaultPool, preferredRange } from '../../proto/networks/default-pool.ts';
import type {
  Cluster,
  EndpointSpec,
  IPAMConfig,
  Labels,
  Mount,
  Service,
  ServiceMode,
  Task,
} from '../../proto/objects/objects.ts';
import { overlaps, parseSubnet, type Subnet, subnetsOf } from '../../proto/syntax/ip-address.ts';

/** An object of Docker's API, with the fields that are used here. */
interface Answer<S> {
  readonly ID: string;
  readonly Spec: S;
}

type Json = Readonly<Record<string, unknown>>;

interface Named extends Json {
  readonly Name: string;
  readonly Labels?: Labels | null;
}

interface SourceSecret extends Named {
  readonly Driver?: { readonly Name: string } | null;
  readonly Templating?: { readonly Name: string } | null;
}

export interface SourceService extends Named {
  readonly Mode: ServiceMode;
  readonly TaskTemplate: {
    readonly Runtime?: string;
    readonly ContainerSpec?: {
      readonly Image?: string;
      readonly Secrets?: readonly (Json & { readonly SecretName: string })[] | null;
      readonly Configs?: readonly (Json & { readonly ConfigName: string })[] | null;
      readonly Mounts?: readonly Mount[] | null;
    };
    readonly Placement?: { readonly Constraints?: readonly string[] | null };
    readonly RestartPolicy?: {
      readonly Condition?: string;
      readonly Delay?: number;
      readonly MaxAttempts?: number;
    };
    readonly ForceUpdate?: number;
    readonly Networks?: readonly (Json & { readonly Target: string })[] | null;
  };
  readonly Networks?: readonly (Json & { readonly Target: string })[] | null;
  readonly EndpointSpec?: EndpointSpec;
}

export type SourceTask = Pick<
  Task,
  'ServiceID' | 'Slot' | 'NodeID' | 'CreatedAt' | 'DesiredState' | 'JobIteration' | 'Status'
> & { readonly ID: string; readonly Spec?: object };

export interface SourceSwarm {
  readonly cluster: Cluster;
  readonly networks: readonly NetworkResource[];
  readonly configs: readonly Answer<Named>[];
  readonly secrets: readonly Answer<SourceSecret>[];
  readonly services: readonly (Answer<SourceService> &
    Pick<Service, 'Version' | 'Endpoint' | 'JobStatus' | 'UpdateStatus'>)[];
  readonly nodes: readonly ListedNode[];
  readonly tasks: readonly SourceTask[];
  /** Names of the swarm's own volumes (CSI). */
  readonly clusterVolumes: readonly string[];
}

export interface ImportChoices {
  /** Maps each secret's name to its content in base64. */
  readonly secrets: ReadonlyMap<string, string>;
  /** Names of secrets that exist in this cluster. */
  readonly secretsHere: ReadonlySet<string>;
  /** Whether networks keep their subnets. By default they get new subnets, because both clusters may run on the same hosts for a while. */
  readonly keepSubnets: boolean;
}

/** An object of the swarm that is not imported. */
export interface Untaken {
  readonly what: string;
  readonly why: string;
}

/** Records why an object is not imported, and returns no specs for it. */
type Skip = (what: string, why: string) => [];

const vxlanIds = 'com.docker.network.driver.overlay.vxlanid_list';
const engineNetworks = new Set(['host', 'none', 'bridge']);

/** Returns the import request for the manager, and the objects that can't be imported. */
export function planImport(
  source: SourceSwarm,
  choices: ImportChoices,
): { readonly body: ImportBody<Json>; readonly untaken: readonly Untaken[] } {
  const untaken: Untaken[] = [];
  const skip: Skip = (what, why) => {
    untaken.push({ what, why });
    return [];
  };
  const networkNames = new Map(source.networks.map(({ Id, Name }) => [Id, Name]));
  const Tasks = tasksWithVolumes(source);
  const body: ImportBody<Json> = {
    Origin: `the Docker Swarm ${source.cluster.ID}`,
    Networks: source.networks.flatMap((network) => networkOf(network, choices, skip)),
    Configs: source.configs.map(({ Spec }) => labelled(Spec)),
    Secrets: source.secrets.flatMap((secret) => secretOf(secret.Spec, source, choices, skip)),
    Services: source.services.flatMap(({ Spec }) => serviceOf(Spec, networkNames, skip)),
    NodeLabels: nodeLabelsOf(source.nodes),
    ...(Tasks.length > 0 && { Tasks }),
  };
  for (const volume of source.clusterVolumes) {
    skip(`volume ${volume}`, 'it is provided by a CSI plugin, which Shoal does not run');
  }
  const known = new Set(source.secrets.map(({ Spec }) => Spec.Name));
  for (const name of choices.secrets.keys()) {
    if (!known.has(name)) skip(`--secret ${name}`, 'the swarm has no secret of this name');
  }
  return { body, untaken };
}

function labelled<T extends Named>(spec: T): T & { readonly Labels: Labels } {
  return { ...spec, Labels: spec.Labels ?? {} };
}

function networkOf(network: NetworkResource, { keepSubnets }: ImportChoices, skip: Skip): Json[] {
  // Skip these networks, because every cluster has its own ingress network and every engine has its own local networks.
  if (network.Ingress || network.Scope !== 'swarm' || engineNetworks.has(network.Name)) return [];
  if (network.Driver !== 'overlay') {
    return skip(
      `network ${network.Name}`,
      `its driver is ${network.Driver}, and Shoal supports overlay networks only: replace it with an overlay network of this name, or remove it`,
    );
  }
  const { [vxlanIds]: _given, ...Options } = network.Options ?? {};
  const Configs = keepSubnets ? (network.IPAM?.Config ?? []).map(subnetOf) : [];
  return [
    {
      Name: network.Name,
      Labels: network.Labels ?? {},
      DriverConfiguration: {
        Name: 'overlay',
        ...(Object.keys(Options).length > 0 ? { Options } : {}),
      },
      Scope: 'swarm',
      ...(network.Attachable ? { Attachable: true } : {}),
      ...(network.Internal ? { Internal: true } : {}),
      ...(network.EnableIPv6 ? { IPv6Enabled: true } : {}),
      ...(Configs.length > 0 ? { IPAMOptions: { Driver: { Name: 'default' }, Configs } } : {}),
    },
  ];
}

function subnetOf({ Subnet, Gateway, IPRange }: IPAMConfig): Json {
  return { ...(Subnet ? { Subnet } : {}), ...(Gateway ? { Gateway } : {}), ...(IPRange ? { IPRange } : {}) };
}

function secretOf(
  spec: SourceSecret,
  source: SourceSwarm,
  { secrets, secretsHere }: ImportChoices,
  skip: Skip,
): Json[] {
  const Data = secrets.get(spec.Name);
  if (Data !== undefined) {
    const { Driver: _driver, ...rest } = labelled(spec);
    return [{ ...rest, Data }];
  }
  if (secretsHere.has(spec.Name)) return [];
  const users = source.services
    .filter(({ Spec }) =>
      (Spec.TaskTemplate.ContainerSpec?.Secrets ?? []).some(({ SecretName }) => SecretName === spec.Name),
    )
    .map(({ Spec }) => Spec.Name);
  const needed = users.length > 0 ? `needed by ${users.join(', ')}` : 'no service uses it';
  const from = spec.Driver
    ? `its content comes from the plugin ${spec.Driver.Name}`
    : `a ${spec.Templating ? 'template' : 'secret’s content'} cannot be read from Swarm`;
  return skip(`secret ${spec.Name}`, `${from} (${needed}): give it with --secret ${spec.Name}=FILE`);
}

/** Replaces the ids of networks by names. References to secrets and configs have the names already. */
function serviceOf(spec: SourceService, networkNames: ReadonlyMap<string, string>, skip: Skip): Json[] {
  const { TaskTemplate } = spec;
  if ((TaskTemplate.Runtime ?? 'container') !== 'container') {
    return skip(
      `service ${spec.Name}`,
      `it runs no containers (runtime ${TaskTemplate.Runtime}), and Shoal supports containers only`,
    );
  }
  const { Networks: oldNetworks, ...rest } = labelled(spec);
  const Networks = (TaskTemplate.Networks ?? oldNetworks ?? []).map((attachment) => ({
    ...attachment,
    Target: networkNames.get(attachment.Target) ?? attachment.Target,
  }));
  const { Networks: _ids, ...task } = TaskTemplate;
  return [{ ...rest, TaskTemplate: { ...task, ...(Networks.length > 0 ? { Networks } : {}) } }];
}

/** Returns the newest task that has had a container, for each slot of each service with volumes. */
function tasksWithVolumes({ services, tasks, nodes }: SourceSwarm): ImportedTask[] {
  const hostnames = new Map(nodes.map(({ ID, Description }) => [ID, Description.Hostname]));
  const oldestFirst = tasks.toSorted(
    (left, right) => Date.parse(left.CreatedAt) - Date.parse(right.CreatedAt),
  );
  return services.flatMap(({ ID, Spec }) => {
    if (!Spec.TaskTemplate.ContainerSpec?.Mounts?.some(({ Type }) => Type === 'volume')) return [];
    const bySlot = new Map<number, ImportedTask>();
    for (const { ServiceID, Slot, NodeID, Status } of oldestFirst) {
      const Hostname = ServiceID === ID && Status.ContainerStatus?.ContainerID && hostnames.get(NodeID!);
      if (Slot && Hostname) bySlot.set(Slot, { Service: Spec.Name, Slot, Hostname });
    }
    return [...bySlot.values()];
  });
}

function nodeLabelsOf(nodes: readonly ListedNode[]): Record<string, Labels> {
  return Object.fromEntries(
    nodes.flatMap(({ Description, Spec }) =>
      Object.keys(Spec.Labels ?? {}).length > 0 ? [[Description.Hostname, Spec.Labels ?? {}] as const] : [],
    ),
  );
}

/**
 * Describes the swarm's networks whose subnets collide with this cluster's `used` subnets or address pools. On a host that is in both clusters, the
 * engine refuses tasks on a second network with the same subnet. Returns undefined when no subnets collide.
 */
export function sharedSubnets(
  source: SourceSwarm,
  pools: readonly string[],
  used: readonly string[],
): Untaken | undefined {
  const next = pools.map((pool) => (pool === defaultPool ? preferredRange : pool));
  const ours = [...next, ...used].flatMap((range) => parseSubnet(range) ?? []);
  const isOurs = (subnet: Subnet) => ours.some((pool) => overlaps(pool, subnet));
  const shared = source.networks
    .filter(({ Scope, IPAM }) => Scope === 'swarm' && subnetsOf(IPAM?.Config ?? []).some(isOurs))
    .map(({ Name }) => Name);
  if (shared.length === 0) return undefined;
  return {
    what: 'subnets',
    why: `networks ${shared.join(', ')} of the swarm have subnets in the address pool of this cluster (${pools.join(', ')}), so a host can't be in the swarm and this cluster at the same time; to move hosts one by one, create this cluster with another pool, e.g. shoal swarm init --default-addr-pool 10.128.0.0/16`,
  };
}

/** Returns a line for each object. The prefixes are + for created, = for already existing, ~ for labelled, and ! for not imported. */
export function summaryLines(summary: ImportSummary, untaken: readonly Untaken[]): string[] {
  const { created, existing, refused, labelled, absent, stacks, volumes, warnings = [] } = summary;
  return [
    ...stacks.map((name) => `+ stack ${name}`),
    ...created.map(({ kind, name }) => `+ ${kind} ${name}`),
    ...volumes.map(({ name, hostname }) => `+ volume ${name} on ${hostname}: its tasks run only there`),
    ...labelled.map((name) => `~ labels of node ${name}`),
    ...existing.map(({ kind, name }) => `= ${kind} ${name}: already exists and is not changed`),
    ...untaken.map(({ what, why }) => `! ${what}: ${why}`),
    ...refused.map(({ kind, name, reason }) => `! ${kind} ${name}: ${reason}`),
    ...absent.map((name) => `! labels of node ${name}: it has not joined yet; import again when it has`),
    ...warnings.map((warning) => `Warning: ${warning}`),
  ];
}
