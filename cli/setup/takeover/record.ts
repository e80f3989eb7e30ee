/** What a takeover stores on each host for the way back, and when there is no way back. The record has no secret and no spec. Pure. */
import type { NetworkResource, SwarmInfo } from '../../../proto/api/docker.ts';
import type { ListedVolume } from '../../../proto/api/volumes.ts';
import { taskIdLabel } from '../../../proto/objects/container-labels.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { Labels, NodeAvailability } from '../../../proto/objects/objects.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import { type ClusterFacts, type HostFacts, isMember } from '../facts.ts';
import type { Layout } from './layout.ts';

export interface TakeoverRecord {
  readonly format: 1;
  /** Rises with each change, because a killed run may have written to only some hosts. */
  readonly serial: number;
  /** The SHA-256 digest of the unlock key, so that a wrong key is noticed before anything stops. */
  readonly keyDigest: string | undefined;
  /** By host name. */
  readonly availability: Readonly<Record<string, NodeAvailability>>;
  readonly layout: Layout;
  /** The copies that the Swarm's services use. */
  readonly volumes: readonly { readonly name: string; readonly hostname: string }[];
  readonly isImported?: true;
  readonly isUndoing?: true;
}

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
  readonly NetworkSettings: { readonly Networks: Readonly<Record<string, unknown>> | null };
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

/** Returns a fault for each container that is no task, but uses a network of the cluster. `run` is the command that creates it later. */
export function attachedContainers(
  { containers }: EngineHost,
  networks: readonly NetworkResource[],
  run: string,
): string[] {
  return containers
    .filter(({ Labels }) => !Labels?.[taskIdLabel])
    .flatMap(({ Names, NetworkSettings }) =>
      networks
        .filter(({ Name, Scope }) => Scope === 'swarm' && NetworkSettings.Networks?.[Name])
        .map(({ Name }) => {
          const container = Names[0]!.slice(1);
          return `container ${container} would lose its network: run "docker network disconnect ${Name} ${container}" there, and afterwards remove the container and create it again with "${run}"`;
        }),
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
  const hostFaults = hosts
    .filter((host) => names.includes(host.hostname) && hasLeft(host))
    .flatMap((host) => [
      host.savedUntilMs === undefined
        ? `${host.name}: the Swarm’s state in ${savedState(host)} has been removed`
        : host.savedUntilMs < nowMs && `${host.name}: its certificate for the Swarm has expired`,
      ...attachedContainers(host, networks, 'docker run').map((fault) => `${host.name}: ${fault}`),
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
      `the Swarm did not have ${shortList([...added])}: name only its hosts, and remove newer nodes with "shoal node drain" and "shoal node rm"`,
    !cluster &&
      !record.isUndoing &&
      hosts.some(isMember) &&
      'the Shoal cluster does not answer, so its volumes can’t be checked: start and unlock its managers. If that is impossible and no volume was restored, run "shoal swarm leave --force" on each host first',
    ...hostFaults,
    ...volumeFaults,
  ].flatMap((fault) => fault || []);
}
