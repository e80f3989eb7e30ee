/** Decides which services are tied to which node, so that all of them find the data that they share. */

import { hasCapability } from '../../options/agent-capabilities.ts';
import { isDirectoryName } from '../../syntax/host-directory.ts';
import { anonymousVolumePrefix, hashOf } from '../project/project.ts';
import { replicasOf, runsAnywhere } from './project.ts';
import { type Use, usesOf } from './sources.ts';
import {
  allowedHosts,
  deployedMountsOf,
  deployedNode,
  deployedSpec,
  directoriesOf,
  type Host,
  hostNames,
  hostsWithVolume,
  isEngineBefore,
  pinConstraint,
  problemsOf,
  quoted,
  recordOf,
  refuse,
  type Survey,
  serviceOf,
  servicesOf,
  slotPinsOf,
  type Tie,
} from './survey.ts';

/** Services that run on one node because of `ties`. */
export interface Group {
  readonly services: readonly string[];
  readonly ties: readonly Tie[];
}

export interface Pin {
  /** Absent while no node meets the constraints. */
  readonly host: Host | undefined;
  /** All get a constraint, because any of them may be placed first. */
  readonly services: readonly string[];
  /** Those of them that get a record of their slot, because they have no volume whose record outlives them. */
  readonly sticky: readonly string[];
}

/** Older engines ignore a mount's `CreateMountpoint`. */
const firstEngineThatCreates = 23;

/**
 * The survey as the records of directories have it. After a move, the former node still has the directory, and the
 * deployed services still have the constraint for that node.
 */
export function afterMoves(survey: Survey): Survey {
  const records = survey.records.filter(({ Name }) => isDirectoryName(Name));
  const hosts = survey.hosts.map((host) => {
    const { Volumes, VolumePaths, Paths } = host.report;
    const left = records.filter(({ NodeID }) => NodeID !== host.id).map(({ Name }) => Name);
    const missing = left
      .flatMap((name) => VolumePaths[name] ?? [])
      .map((path) => [path, { Kind: 'missing' }]);
    const report = {
      ...host.report,
      Volumes: Volumes.filter(({ Name }) => !left.includes(Name)),
      Paths: { ...Paths, ...Object.fromEntries(missing) },
    };
    return { ...host, report };
  });
  const deployed = survey.deployed.map((spec) => {
    const record = records.find(({ Users }) => Users.some(({ Service }) => Service === spec.Name));
    const { Placement } = spec.TaskTemplate;
    const Constraints = [...(Placement?.Constraints ?? []), pinConstraint(record?.NodeID ?? '')];
    return record
      ? { ...spec, TaskTemplate: { ...spec.TaskTemplate, Placement: { ...Placement, Constraints } } }
      : spec;
  });
  return { ...survey, hosts, deployed };
}

function isMounted(survey: Survey, name: string): boolean {
  return deployedMountsOf(survey, name).length > 0;
}

/** Refuses to start on a new volume while `docker compose` may have left one of that name where nobody can look. */
export function requireKnownVolume(survey: Survey, name: string, uses: readonly Use[]): void {
  if (uses.every(({ service }) => runsAnywhere(serviceOf(survey, service)))) return;
  if (recordOf(survey, name) || isMounted(survey, name) || hostsWithVolume(survey, name).length > 0) return;
  const silent = survey.hosts.filter(
    ({ node, report }) =>
      // A copy that a node has of a removed volume is not used again.
      (node.Status.State === 'down' && !report.Removed?.includes(name)) ||
      !hasCapability(node.Description.Engine.Labels ?? {}, 'volumes'),
  );
  if (silent.length > 0)
    refuse(
      `may exist on a node: ${problemsOf(silent)}. Try again when all nodes can be asked, name the node that has it with \`shoal volume assign ${name} NODE\`, or add --empty to that command to start without data`,
    );
}

/** Compose passes a container's anonymous volumes on to the next one, but a task can't mount them. */
export function requireNoAnonymousData(survey: Survey, key: string): void {
  if (deployedSpec(survey, key)) return;
  const left = survey.hosts.flatMap((host) =>
    host.report.Containers.filter(({ Service }) => Service === key).flatMap(({ Name, AnonymousVolumes }) =>
      AnonymousVolumes.map((target) => ({ host, container: Name, target })),
    ),
  );
  for (const { host, container, target } of left) {
    const { mount } =
      usesOf(survey.project).find((use) => use.service === key && use.target === target) ?? {};
    // The user has given the data another place.
    if (mount && (mount.source || mount.type !== 'volume')) continue;
    const name = `${anonymousVolumePrefix(survey.stackName, key, { type: 'volume', target })}1`;
    if (mount && recordOf(survey, name)) continue;
    const copy = `ssh ${host.name} ${quoted(`docker cp ${container}:${quoted(`${target}/.`)} -`)}`;
    refuse(
      `${target} holds data in an anonymous volume that docker compose has left on node ${host.name}. Stop container ${container} there, ${mount ? '' : `add ${target} to the service’s volumes, `}and run \`${copy} | shoal volume import --node ${host.name} ${name} -\`. To start without that data, remove the container`,
    );
  }
}

/** Undefined when the volume's services may run on any node. */
export function volumeTie(survey: Survey, name: string, all: readonly Use[]): Tie | undefined {
  const uses = all.filter(({ service }) => !runsAnywhere(serviceOf(survey, service)));
  const copies = hostsWithVolume(survey, name);
  const isExternal = copies.some(({ report }) =>
    report.Volumes.some((one) => one.Name === name && one.IsExternal),
  );
  if (uses.length === 0 || isExternal) return undefined;
  const tie = { what: `volume ${name}`, services: servicesOf(uses) };
  const record = recordOf(survey, name);
  if (record) return { ...tie, kind: 'volume', nodeIds: [record.NodeID] };
  const writers = servicesOf(uses.filter(({ isWritable }) => isWritable));
  const nodeIds = copies.length > 0 ? copies.map(({ id }) => id) : undefined;
  // Readers of a volume that nobody here writes to can use any copy.
  if (writers.length === 0) {
    const isOwnCopy = isMounted(survey, name) && !tie.services.some((key) => deployedNode(survey, key));
    const isFree = !nodeIds || isOwnCopy || all.length > uses.length;
    return isFree ? undefined : { ...tie, kind: 'unrecorded-volume', nodeIds };
  }
  const kept = copies.find(({ id }) => writers.some((key) => id === deployedNode(survey, key)));
  if (copies.length > 1 && !kept && all.length === uses.length)
    refuse(
      `exists on ${hostNames(copies)}. Compare them with \`shoal volume inspect --pretty ${name}\`, and choose one with \`shoal volume assign ${name} NODE\``,
    );
  // The scheduler records a volume only for a writer with one replica, but under Compose all replicas share it.
  const isRecorded = writers.some((key) => replicasOf(serviceOf(survey, key)) === 1);
  return { ...tie, kind: isRecorded ? 'volume' : 'unrecorded-volume', nodeIds };
}

export function groupsOf(ties: readonly Tie[]): Group[] {
  return ties.reduce<Group[]>((groups, tie) => {
    const joined = groups.filter(({ services }) => services.some((key) => tie.services.includes(key)));
    const all = [...joined.flatMap((group) => group.ties), tie];
    const services = [...new Set(all.flatMap((one) => one.services))].sort();
    return [...groups.filter((group) => !joined.includes(group)), { services, ties: all }];
  }, []);
}

/** Undefined when the scheduler keeps the group together by itself. */
export function pinOf(survey: Survey, group: Group): Pin | undefined {
  const { services, ties } = group;
  requireComposeStopped(survey, group);
  if (ties.every(({ kind }) => kind === 'volume')) return undefined;
  const sticky = services.filter((key) =>
    ties.every((tie) => tie.kind !== 'volume' || !tie.services.includes(key)),
  );
  const allowed = allowedHosts(survey, services);
  const fitting = allowed.filter(({ id }) => ties.every(({ nodeIds }) => nodeIds?.includes(id) ?? true));
  if (fitting.length === 0) {
    // The task waits for a node that meets the constraints. Several tasks might find different ones.
    const isAlone = services.length === 1 && replicasOf(serviceOf(survey, services[0]!)) <= 1;
    if (isAlone && ties.every(({ nodeIds }) => !nodeIds)) return { host: undefined, services, sticky };
    refuse(apart(survey, group));
  }
  const slots = sticky.flatMap((key) => slotPinsOf(survey, key));
  // Such as the records of anonymous volumes, which are no ties.
  const records = survey.records.filter(({ Users }) =>
    services.some((key) => Users.some(({ Service }) => Service === deployedSpec(survey, key)?.Name)),
  );
  const earlier = [
    ...[...slots, ...records].map(({ NodeID }) => NodeID),
    ...services.map((key) => deployedNode(survey, key)),
  ];
  const missing = ties.filter(({ isMissing }) => isMissing).map(({ what }) => quoted(what));
  const canCreate = (one: Host) => missing.length === 0 || !isEngineBefore(one, firstEngineThatCreates);
  const host =
    earlier.flatMap((id) => fitting.filter((one) => one.id === id))[0] ??
    newHost(fitting.some(canCreate) ? fitting.filter(canCreate) : fitting, services);
  if (!canCreate(host) && !host.report.Problem)
    refuse(
      `the Docker Engine of node ${host.name} is too old to create directories for tasks. Run \`mkdir -p ${missing.join(' ')}\` there`,
    );
  // The record of a directory replaces the pins.
  const isRecorded = ties.some(({ what }) =>
    directoriesOf(survey, what).some(({ NodeID }) => NodeID === host.id),
  );
  const stale = isRecorded ? [] : slots.filter(({ NodeID }) => NodeID !== host.id);
  const commands = stale.map(({ Name }) => `shoal volume assign ${Name} ${host.name}`);
  if (stale.length > 0)
    refuse(
      `has to run on node ${host.name}, but had its data on node ${stale[0]!.Node}. To run it with what ${host.name} has, confirm that with \`${commands.join(' && ')}\``,
    );
  return { host, services, sticky };
}

/** The same for a plan and its deploy, and different for different services. */
function newHost(hosts: readonly Host[], services: readonly string[]): Host {
  const active = hosts.filter(
    ({ node }) => node.Status.State === 'ready' && node.Spec.Availability === 'active',
  );
  const best = active.length > 0 ? active : hosts;
  return best[Number.parseInt(hashOf(services.join()), 16) % best.length]!;
}

function apart(survey: Survey, { ties }: Group): string {
  const nameOf = (nodeId: string) =>
    survey.hosts.find(({ id }) => id === nodeId)?.name ?? 'a node that has left the cluster';
  const places = ties.map(({ what, nodeIds }) =>
    nodeIds ? `${what} (on ${nodeIds.map(nameOf).join(', ')})` : what,
  );
  return `no node meets the placement constraints and has ${places.join(' and ')}. Change the constraints, or bring the data to one node, volumes with \`shoal volume move\` or \`shoal volume assign\``;
}

/** Two database servers on the same files corrupt them. */
function requireComposeStopped(survey: Survey, { ties }: Group): void {
  for (const { what, services, nodeIds = [] } of ties) {
    const host = survey.hosts.find(
      ({ id, report }) =>
        nodeIds.includes(id) &&
        report.Containers.some(({ Service, IsRunning }) => IsRunning && services.includes(Service)),
    );
    if (host)
      refuse(
        `docker compose still runs this project on node ${host.name}, and uses ${what}. Run \`docker compose stop\` there first`,
      );
  }
}
