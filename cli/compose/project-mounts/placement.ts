/** Decides which services are tied to which node, so that all of them find the data that they share. */

import { runsShoald } from '../../../proto/objects/node.ts';
import { cdiName, missingDevice, type Privileges } from '../../../proto/options/privileges.ts';
import { isDirectoryName } from '../../../proto/syntax/host-directory.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { describeUnaskedHosts, hostNames } from '../../../proto/volumes/path-holders.ts';
import {
  anonymousVolumePrefix,
  hashOf,
  type ProjectService,
  replicasOf,
  runsAnywhere,
} from '../project/project.ts';
import { type Use, usesOf } from './sources.ts';
import {
  allowedHosts,
  deployedMountsOf,
  deployedNode,
  deployedSpec,
  directoriesOf,
  type Host,
  hostsWithVolume,
  isEngineBefore,
  pinConstraint,
  quoted,
  recordOf,
  refuse,
  type Survey,
  serviceOf,
  servicesOf,
  slotPinsOf,
  type Tie,
} from './survey.ts';

/** Services that must run on the same node, because they share the data in `ties`. */
export interface Group {
  readonly services: readonly string[];
  readonly ties: readonly Tie[];
}

export interface Pin {
  /** The chosen node, or undefined while no node meets the constraints. */
  readonly host: Host | undefined;
  /** All these services get a constraint, because any of them may be placed first. */
  readonly services: readonly string[];
  /** The services that need a slot record to stay on their node, because they have no volume record that stores the node. */
  readonly sticky: readonly string[];
}

/** The first Docker Engine version that supports a mount's `CreateMountpoint`. Older engines ignore it. */
const firstEngineThatCreates = 23;

/**
 * Corrects the survey for directories that were moved to another node. After a move, the previous node still has the directory,
 * and the deployed services are still constrained to that node.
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

/** Refuses to create a new volume if a node that can't be checked may have a volume of that name from `docker compose`. */
export function requireKnownVolume(survey: Survey, name: string, uses: readonly Use[]): void {
  if (uses.every(({ service }) => runsAnywhere(serviceOf(survey, service)))) return;
  if (recordOf(survey, name) || isMounted(survey, name) || hostsWithVolume(survey, name).length > 0) return;
  const silent = survey.hosts.filter(
    ({ node, report }) =>
      // A node's copy of a removed volume is never used again.
      (node.Status.State === 'down' && !report.Removed.includes(name)) || !runsShoald(node),
  );
  if (silent.length > 0)
    refuse(
      `may exist on a node: ${describeUnaskedHosts(silent)}. Try again when all nodes can be queried, name the node that has it with \`${shoal} volume assign ${name} NODE\`, or add --empty to that command to start without data`,
    );
}

/** Refuses to lose data in Compose's anonymous volumes. Compose reuses them for a replacement container, but a task can't mount them. */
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
    // The user has mounted something else at this path.
    if (mount && (mount.source || mount.type !== 'volume')) continue;
    const name = `${anonymousVolumePrefix(survey.stackName, key, { type: 'volume', target })}1`;
    if (mount && recordOf(survey, name)) continue;
    const copy = `ssh ${host.name} ${quoted(`docker cp ${container}:${quoted(`${target}/.`)} -`)}`;
    refuse(
      `${target} holds data in an anonymous volume that docker compose has left on node ${host.name}. Stop container ${container} there, ${mount ? '' : `add ${target} to the service’s volumes, `}and run \`${copy} | ${shoal} volume import --node ${host.name} ${name} -\`. To start without that data, remove the container`,
    );
  }
}

/** Returns the tie between a volume's services and its node, or undefined when the services may run on any node. */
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
  // If no service of the project writes to the volume, its readers can use any copy.
  if (writers.length === 0) {
    const isOwnCopy = isMounted(survey, name) && !tie.services.some((key) => deployedNode(survey, key));
    const isFree = !nodeIds || isOwnCopy || all.length > uses.length;
    return isFree ? undefined : { ...tie, kind: 'unrecorded-volume', nodeIds };
  }
  const kept = copies.find(({ id }) => writers.some((key) => id === deployedNode(survey, key)));
  if (copies.length > 1 && !kept && all.length === uses.length)
    refuse(
      `exists on ${hostNames(copies)}. Compare them with \`${shoal} volume inspect --pretty ${name}\`, and choose one with \`${shoal} volume assign ${name} NODE\``,
    );
  // The scheduler records a volume's node only for a service with one replica, but under Compose all replicas share the volume.
  // A one-off container starts after its dependencies, which by then have chosen their nodes.
  const first = tie.services.length > 1 ? writers.filter((key) => key !== survey.oneOff) : writers;
  const isRecorded = first.some((key) => replicasOf(serviceOf(survey, key)) === 1);
  return { ...tie, kind: isRecorded ? 'volume' : 'unrecorded-volume', nodeIds };
}

export function groupTies(ties: readonly Tie[]): Group[] {
  return ties.reduce<Group[]>((groups, tie) => {
    const joined = groups.filter(({ services }) => services.some((key) => tie.services.includes(key)));
    const all = [...joined.flatMap((group) => group.ties), tie];
    const services = [...new Set(all.flatMap((one) => one.services))].sort();
    return [...groups.filter((group) => !joined.includes(group)), { services, ties: all }];
  }, []);
}

/** Chooses the node to pin the group to. Returns undefined when the scheduler already keeps the group on one node. */
export function choosePin(survey: Survey, group: Group): Pin | undefined {
  const { services } = group;
  const ties = group.ties.filter(({ kind }) => kind !== 'network');
  requireComposeStopped(survey, group);
  if (ties.every(({ kind }) => kind === 'volume')) return undefined;
  const sticky = services.filter((key) => {
    const data = ties.filter((tie) => tie.kind !== 'proxy' && tie.services.includes(key));
    return data.length > 0 && data.every(({ kind }) => kind !== 'volume');
  });
  const allowed = allowedHosts(survey, services);
  const fitting = allowed.filter(({ id }) => ties.every(({ nodeIds }) => nodeIds?.includes(id) ?? true));
  if (fitting.length === 0) {
    // A single task can wait for any node that meets the constraints. Several tasks might end up on different nodes.
    const isAlone = services.length === 1 && replicasOf(serviceOf(survey, services[0]!)) <= 1;
    if (isAlone && ties.every(({ nodeIds }) => !nodeIds)) return { host: undefined, services, sticky };
    refuse(apart(survey, group));
  }
  const slots = sticky.flatMap((key) => slotPinsOf(survey, key));
  // Search the records, because `ties` doesn't list anonymous volumes.
  const records = survey.records.filter(({ Users }) =>
    services.some((key) => Users.some(({ Service }) => Service === deployedSpec(survey, key)?.Name)),
  );
  // Without data, a proxy and its services leave a node that is drained or down, unless this deploy leaves some of them there.
  const mayLeave = (key: string) =>
    ties.every(({ kind }) => kind === 'proxy') &&
    (key in survey.project.services || serviceOf(survey, key).profiles?.length);
  const earlier = [
    ...[...slots, ...records].map(({ NodeID }) => NodeID),
    ...services.flatMap((key) =>
      fitting
        .filter((one) => one.id === deployedNode(survey, key) && (isAvailable(one) || !mayLeave(key)))
        .map(({ id }) => id),
    ),
  ];
  const missing = ties.filter(({ isMissing }) => isMissing).map(({ what }) => quoted(what));
  const canCreate = (one: Host) => missing.length === 0 || !isEngineBefore(one, firstEngineThatCreates);
  const asked = services.flatMap((key) => devicesOf(serviceOf(survey, key)));
  const equipped = fitting.filter(({ node }) => !asked.some((one) => missingDevice(node.Description, one)));
  const best = equipped.length > 0 ? equipped : fitting;
  const host =
    earlier.flatMap((id) => fitting.filter((one) => one.id === id))[0] ??
    newHost(best.some(canCreate) ? best.filter(canCreate) : best, services);
  if (!canCreate(host) && !host.report.Problem)
    refuse(
      `the Docker Engine of node ${host.name} is too old to create directories for tasks. Run \`mkdir -p ${missing.join(' ')}\` there`,
    );
  // The record of a directory already keeps its services on its node, so the services need no pins.
  const isRecorded = ties.some(({ what }) =>
    directoriesOf(survey, what).some(({ NodeID }) => NodeID === host.id),
  );
  const stale = isRecorded ? [] : slots.filter(({ NodeID }) => NodeID !== host.id);
  const commands = stale.map(({ Name }) => `${shoal} volume assign ${Name} ${host.name}`);
  if (stale.length > 0)
    refuse(
      `has to run on node ${host.name}, but had its data on node ${stale[0]!.Node}. To use the data on ${host.name} instead, run \`${commands.join(' && ')}\``,
    );
  return { host, services, sticky };
}

/** What a service needs of its node's engine. A count of GPUs is treated as a request for any GPU. */
function devicesOf({ deploy, devices = [], gpus = [], runtime }: ProjectService): Privileges[] {
  const names = devices.map((one) => (typeof one === 'string' ? one : one.source));
  return [
    { cdiDevices: names.filter((name) => cdiName.test(name)), ...(runtime === 'nvidia' && { runtime }) },
    ...gpus
      .concat(deploy?.resources?.reservations?.devices ?? [])
      .map(({ driver, device_ids: ids = [] }) =>
        driver === 'cdi' ? { cdiDevices: ids } : { gpus: { DeviceIDs: ids, Capabilities: [] } },
      ),
  ];
}

export function isAvailable({ node }: Host): boolean {
  return node.Status.State === 'ready' && node.Spec.Availability === 'active';
}

/** Picks a host deterministically, so that the plan and the deploy agree. A hash of the service names spreads the services over the hosts. */
function newHost(hosts: readonly Host[], services: readonly string[]): Host {
  const active = hosts.filter(isAvailable);
  // Stock engines can't join the networks of Shoal's agents.
  const own = active.filter(({ node }) => runsShoald(node));
  const best = [own, active].find((some) => some.length > 0) ?? hosts;
  return best[Number.parseInt(hashOf(services.join()), 16) % best.length]!;
}

function apart(survey: Survey, { ties }: Group): string {
  const nameOf = (nodeId: string) =>
    survey.hosts.find(({ id }) => id === nodeId)?.name ?? 'a node that has left the cluster';
  const places = ties.map(({ what, nodeIds }) =>
    nodeIds ? `${what} (on ${nodeIds.map(nameOf).join(', ')})` : what,
  );
  return `no node both meets the placement constraints and has ${places.join(' and ')}. Change the constraints, or put all the data on one node; for volumes, use \`${shoal} volume move\` or \`${shoal} volume assign\``;
}

/** Compose's containers must be stopped first, because two database servers on the same files corrupt them. */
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
