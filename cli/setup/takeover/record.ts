/** What a takeover stores on each host for the way back, and when there is no way back. The record has no secret and no spec. Pure. */
import type { NetworkResource, SwarmInfo } from '../../../proto/api/docker.ts';
import type { ListedVolume } from '../../../proto/api/volumes.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { Labels, NodeAvailability } from '../../../proto/objects/objects.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import { type ClusterFacts, type HostFacts, isMember } from '../facts.ts';
import type { Layout } from './layout.ts';

export interface TakeoverRecord {
  readonly format: 1;
  /** Rises with each change, because a killed run may have written to only some hosts. It says nothing about the phase. */
  readonly serial: number;
  /** The SHA-256 digest of the unlock key, so that a wrong key is noticed before anything stops. */
  readonly keyDigest: string | undefined;
  /** By host name. */
  readonly availability: Readonly<Record<string, NodeAvailability>>;
  readonly layout: Layout;
  /** The copies that the Swarm's services use. */
  readonly volumes: readonly { readonly name: string; readonly hostname: string }[];
  /** The names of the Swarm's attachable networks. */
  readonly networks?: readonly string[];
  /** The standalone containers on those networks, by host name. */
  readonly containers?: Readonly<Record<string, readonly MovedContainer[]>>;
  /** The network docker_gwbridge by host name. Nothing uses it under Shoal, so `docker system prune` removes it. */
  readonly gatewayBridges?: Readonly<Record<string, NetworkResource>>;
  /** The images of which the cluster keeps a copy. */
  readonly images?: readonly { readonly image: string; readonly keptName: string }[];
  /** The stored form of the phases. Use `withPhase` and `hasEntered`. */
  readonly isImported?: true;
  readonly areContainersStarted?: true;
  readonly isUndoing?: true;
}

/**
 * A record begins without a phase when the Swarm's nodes are paused, and keeps each phase that it enters:
 * - `imported`: the Shoal cluster has the Swarm's objects, so the takeover only has to be finished.
 * - `containers-started`: the services and the standalone containers have been started under Shoal.
 * - `undoing`: the Swarm is being brought back. This phase can begin at any point, and ends when the record is removed.
 */
export type Phase = 'imported' | 'containers-started' | 'undoing';

const fieldOfPhase = {
  imported: 'isImported',
  'containers-started': 'areContainersStarted',
  undoing: 'isUndoing',
} as const satisfies Record<Phase, keyof TakeoverRecord>;

export function firstRecord(
  keyDigest: TakeoverRecord['keyDigest'],
  availability: TakeoverRecord['availability'],
): TakeoverRecord {
  return { format: 1, serial: 0, keyDigest, availability, layout: {}, volumes: [] };
}

export function withPhase(record: TakeoverRecord, phase: Phase): TakeoverRecord {
  return { ...record, [fieldOfPhase[phase]]: true };
}

export function hasEntered(record: TakeoverRecord, phase: Phase): boolean {
  return record[fieldOfPhase[phase]] === true;
}

/** A container that is no task. */
export interface StandaloneContainer {
  readonly id: string;
  readonly name: string;
  readonly isRunning: boolean;
  readonly hasFailed: boolean;
  /** Whether it was started with --rm. */
  readonly isRemovedAtStop: boolean;
  readonly mountsSocket: boolean;
  /** The values of --dns. */
  readonly nameservers: readonly string[];
  /** The name or ID with which the container was created, or a mode such as `host`. */
  readonly firstNetwork: string;
  /** What `network connect` takes, by the network's name. */
  readonly endpoints: Readonly<Record<string, EndpointSettings>>;
}

export interface EndpointSettings {
  readonly IPAMConfig?: { readonly IPv4Address?: string; readonly IPv6Address?: string } | null | undefined;
  readonly Aliases?: readonly string[] | null | undefined;
  readonly Links?: readonly string[] | null | undefined;
  readonly GwPriority?: number | undefined;
}

/** A container that changes from one cluster's networks to the other's. `endpoints` has only those, and `nameservers` none of Shoal's. */
export type MovedContainer = Pick<
  StandaloneContainer,
  'id' | 'name' | 'isRunning' | 'nameservers' | 'endpoints'
>;

export interface EngineVolume {
  readonly Name: string;
  readonly Driver: string;
  readonly Mountpoint: string;
  readonly CreatedAt?: string;
  readonly Options?: Labels | null;
}

export interface EngineContainer {
  readonly Names: readonly string[];
  readonly Labels: Labels | null;
  readonly Mounts:
    | readonly { readonly Type: string; readonly Name?: string; readonly Destination: string }[]
    | null;
}

/** A host with the facts about its Docker Engine. */
export interface EngineHost extends HostFacts {
  readonly engineSwarm: SwarmInfo;
  readonly engineRoot: string;
  readonly hasLiveRestore: boolean;
  readonly dataPathAddress: string;
  /** The directories that the host's programs need. */
  readonly systemFolders: readonly string[];
  readonly volumes: readonly EngineVolume[];
  /** Those that run. */
  readonly containers: readonly EngineContainer[];
  readonly standalone: readonly StandaloneContainer[];
  readonly engineNetworks: readonly NetworkResource[];
  /** The name servers outside of the host. */
  readonly upstreams: readonly string[];
  /** The firewall's rules for connections to the host. */
  readonly firewallRules: readonly string[];
  readonly record: TakeoverRecord | undefined;
  /** When the certificate in the Swarm's saved state expires. Undefined without a saved state. */
  readonly savedUntilMs: number | undefined;
}

export interface Survey {
  readonly hosts: readonly EngineHost[];
  /** The Shoal cluster. */
  readonly cluster: ClusterFacts | undefined;
}

export function hasLeft({ engineSwarm }: EngineHost): boolean {
  return engineSwarm.LocalNodeState === 'inactive';
}

export function newestRecord(hosts: readonly EngineHost[]): TakeoverRecord | undefined {
  return hosts.flatMap(({ record }) => record ?? []).sort((a, b) => b.serial - a.serial)[0];
}

export function savedState({ engineRoot }: EngineHost): string {
  return `${engineRoot}/swarm.before-shoal`;
}

/** Docker's restart would delete these containers. */
export function removalFaults({ standalone }: EngineHost): string[] {
  return standalone
    .filter(({ isRunning, isRemovedAtStop }) => isRunning && isRemovedAtStop)
    .map(
      ({ name }) =>
        `container ${name} was started with --rm, and Docker’s restart would remove it: wait until it has ended, or stop it`,
    );
}

/** Returns a fault for each running container on one of `networks`, which the Swarm won't have. */
function strandedContainers({ standalone }: EngineHost, networks: readonly NetworkResource[]): string[] {
  return standalone.flatMap(({ name, isRunning, endpoints }) =>
    networks
      .filter(({ Name, Scope }) => isRunning && Scope === 'swarm' && endpoints[Name])
      .map(
        ({ Name }) =>
          `container ${name} would lose its network: run "docker network disconnect ${Name} ${name}" there`,
      ),
  );
}

/** `volumes` and `networks` are those of the Shoal cluster. */
export function undoFaults(
  record: TakeoverRecord,
  { hosts, cluster }: Survey,
  {
    volumes,
    networks,
  }: { readonly volumes: readonly ListedVolume[]; readonly networks: readonly NetworkResource[] },
  nowMs: number,
): string[] {
  const names = Object.keys(record.availability);
  const unnamed = names.filter((name) => !hosts.some(({ hostname }) => hostname === name));
  const added = new Set(
    [...hosts.map(({ hostname }) => hostname), ...(cluster?.nodes.map(nodeName) ?? [])].filter(
      (name) => !names.includes(name),
    ),
  );
  const lostNetworks = networks.filter(({ Name }) => !record.networks?.includes(Name));
  const hostFaults = hosts
    .filter((host) => names.includes(host.hostname) && hasLeft(host))
    .flatMap((host) => [
      host.savedUntilMs === undefined
        ? `${host.name}: the Swarm’s state in ${savedState(host)} has been removed`
        : host.savedUntilMs < nowMs && `${host.name}: its certificate for the Swarm has expired`,
      ...strandedContainers(host, lostNetworks).map((fault) => `${host.name}: ${fault}`),
      host.hasLiveRestore &&
        `${host.name}: Docker can’t start in a Swarm with live-restore: turn that off in /etc/docker/daemon.json, and run "systemctl reload docker"`,
    ]);
  const volumeFaults = record.volumes.map(({ name, hostname }) => {
    const now = volumes.find(({ Name, ID }) => Name === name && ID !== '');
    const isThere = hosts
      .find((host) => host.hostname === hostname)
      ?.volumes.some(({ Name }) => Name === name);
    return (
      (isThere === false || (now && (now.Generation > 1 || now.Mirrors || now.Operation))) &&
      `volume ${name}: it has been moved, restored, converted or removed since the takeover, so the Swarm would start on other data on ${hostname}`
    );
  });
  return [
    unnamed.length > 0 && `the Swarm also had ${shortList(unnamed)}: name all its hosts`,
    added.size > 0 &&
      `the Swarm did not have ${shortList([...added])}: name only its hosts, and remove newer nodes with "${shoal} node drain" and "${shoal} node rm"`,
    !cluster &&
      !hasEntered(record, 'undoing') &&
      hosts.some(isMember) &&
      'the Shoal cluster does not answer, so its volumes can’t be checked: start and unlock its managers. If that is impossible and no volume was restored, run "shoal swarm leave --force" on each host first',
    ...hostFaults,
    ...volumeFaults,
  ].flatMap((fault) => fault || []);
}
