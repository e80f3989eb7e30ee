/** Finds what else a takeover changes, without losing it. In: the inspection of a Swarm. Out: steps and notes for the plan. Pure. */
import type { NetworkResource } from '../../../proto/api/docker.ts';
import { defaultSocket, isUsualSocket, usualSocket } from '../../../proto/engine/socket-paths.ts';
import { clusterHost, takeoverCopyName } from '../../../proto/images/cluster-images.ts';
import { hasRunningContainer, isLive } from '../../../proto/objects/task-state.ts';
import { shortList } from '../../../proto/syntax/wording.ts';
import { about } from '../host-faults.ts';
import { slotsOf } from './layout.ts';
import { agreedHolders, type Inspection, imageOf, isFromRegistry } from './losses.ts';
import type { EngineHost } from './record.ts';
import { attachableNames, containersOn } from './standalone.ts';

/** An image that no registry offers, and on which the nodes that have it agree. */
export interface LocalImage {
  readonly image: string;
  readonly holders: readonly string[];
  /** Under its own name, the copy would hide a later build from `shoal stack deploy`. */
  readonly keptName: string;
  /** Whether its services change to the copy. Without a digest they don't, because a script may build the image again and force an update. */
  readonly replaces: boolean;
}

/** A restart delay of a minute or more is a schedule. */
const longDelayNs = 60e9;

export function localImages({ images }: Inspection): LocalImage[] {
  return [...images].flatMap(([image, access]) => {
    const holders = agreedHolders(access);
    const keptName = takeoverCopyName(image);
    if (holders.length === 0 || keptName === undefined) return [];
    return { image, holders, keptName, replaces: image.includes('@sha256:') };
  });
}

export function imageNotes(inspection: Inspection): string[] {
  const kept = localImages(inspection);
  return [...inspection.images].flatMap(([image, { refusal, copies = [] }]) => {
    const { holders, keptName, replaces } = kept.find((one) => one.image === image) ?? {};
    const services = inspection.swarm.services
      .filter((one) => imageOf(one) === image)
      .map(({ Spec }) => Spec.Name);
    if (replaces)
      return `${image} can’t be pulled (${refusal}), so ${shortList(services)} will run the cluster’s copy from ${holders![0]}`;
    const others = services.length > 1 ? `do the same for ${shortList(services.slice(1))}, and ` : '';
    if (holders)
      return `no registry offers ${image}, so its tasks start only on ${shortList(holders)}, as before. The cluster keeps a copy, which any node can run after "docker service update --image ${clusterHost}/${keptName} ${services[0]}". Then ${others}write that name into the stack’s file, because a prune may remove ${image}`;
    if (!refusal || isFromRegistry(image)) return [];
    return `no registry offers ${image}, so its tasks can start only on nodes that have it${copies.length > 1 ? `. The cluster keeps no copy, because it differs between ${shortList(copies.map(({ host }) => host))}` : ''}`;
  });
}

export function containerSteps({ swarm, hosts }: Inspection): string[] {
  return hosts.flatMap((host) => {
    const names = containersOn(host, attachableNames(swarm.networks)).map(({ name }) => name);
    return about(host.name, [
      names.length > 0 &&
        `stop and reconnect ${shortList(names)}. Docker restarts for that, and so do this host’s other standalone containers`,
    ]);
  });
}

/** `relayed` are the hosts whose socket will serve the cluster. On the others, only tasks that mount the socket's file reach it. */
export function socketNotes({ swarm, hosts }: Inspection, relayed: readonly string[]): string[] {
  const others = hosts.filter(
    ({ name, engineSwarm }) => engineSwarm.ControlAvailable && !relayed.includes(name),
  );
  if (others.length === 0) return [];
  const containers = others.flatMap(({ name: host, standalone }) =>
    standalone
      .filter(({ isRunning, mountsSocket }) => isRunning && mountsSocket)
      .map(
        ({ name }) =>
          `${host}: container ${name} will no longer see the cluster: create it again with "-v ${defaultSocket}:${usualSocket}"`,
      ),
  );
  const services = swarm.services
    .filter(({ Spec }) =>
      Spec.TaskTemplate.ContainerSpec?.Mounts?.some(({ Source = '' }) =>
        isUsualSocket(`${Source}/docker.sock`),
      ),
    )
    .map(
      ({ Spec }) =>
        `service ${Spec.Name} mounts the folder of the Docker socket, and will no longer see the cluster there: mount ${usualSocket} itself`,
    );
  return [...containers, ...services];
}

/** Such services are how swarm-cronjob and others run jobs. */
export function rerunNotes({ swarm }: Inspection): string[] {
  return swarm.services.flatMap((service) => {
    const { Name, Labels, TaskTemplate } = service.Spec;
    const tasks = slotsOf(swarm, service).map(({ task }) => task);
    const runsOnce =
      TaskTemplate.RestartPolicy?.Condition === 'none' || Labels?.['swarm.cronjob.enable'] === 'true';
    const isDelayed = (TaskTemplate.RestartPolicy?.Delay ?? 0) >= longDelayNs;
    return about(`service ${Name}`, [
      !service.JobStatus &&
        runsOnce &&
        tasks.some(hasRunningContainer) &&
        'its run would be stopped and begin again. If that does harm, wait until it has ended',
      isDelayed &&
        tasks.some((task) => isLive(task) && task.DesiredState === 'ready') &&
        'it waits for its restart delay, and would run again at once. If that does harm, scale it to 0 for now',
    ]);
  });
}

export function gatewayBridgeOf({ engineNetworks }: EngineHost): NetworkResource | undefined {
  return engineNetworks.find(({ Name }) => Name === 'docker_gwbridge');
}

/** Under the Swarm, tasks reach their host through this bridge, and send from its subnet. */
export function gatewayNotes({ swarm, hosts }: Inspection): string[] {
  const addressesOn = (host: EngineHost) =>
    (gatewayBridgeOf(host)?.IPAM?.Config ?? [])
      .flatMap(({ Subnet, Gateway }) => [Subnet, Gateway])
      .flatMap((one) => one || []);
  const words = ['docker_gwbridge', ...new Set(hosts.flatMap(addressesOn))];
  const wordIn = (text: string, among: readonly string[]) =>
    among.find((word) => new RegExp(`(?<![\\d.])${word.replaceAll('.', '\\.')}(?!\\d)`).test(text));
  const inSpecs = swarm.services.flatMap(({ Spec }) => {
    const word = wordIn(JSON.stringify(Spec), words);
    return word
      ? `service ${Spec.Name} names ${word}, and that bridge goes with the next "docker system prune": use a host name instead, with "docker service update --host-add host.docker.internal:host-gateway ${Spec.Name}"`
      : [];
  });
  const inFirewalls = hosts.flatMap((host) =>
    host.firewallRules
      .filter((rule) => wordIn(rule, ['docker_gwbridge', ...addressesOn(host)]))
      .map(
        (rule) =>
          `${host.name}: its firewall’s rule "${rule}" will not apply to tasks: add it for the subnets of their networks too`,
      ),
  );
  return [
    ...(words.length > 1
      ? [
          'tasks will no longer use docker_gwbridge, and reach their host from the subnets of their own networks',
        ]
      : []),
    ...inSpecs,
    ...inFirewalls,
  ];
}
