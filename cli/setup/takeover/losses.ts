/** Finds what a takeover would lose or break. In: a Swarm, and what its engines report. Out: a line for each fault, with its remedy. Pure. */
import type { ListedNode } from '../../../proto/api/docker.ts';
import { dockerHub, registryOf } from '../../../proto/images/references.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import { sameValue } from '../../../proto/objects/spec-normalization.ts';
import { hasRunningContainer, isLive } from '../../../proto/objects/task-state.ts';
import { splitHostPort } from '../../../proto/syntax/host-port.ts';
import type { SourceSwarm, SourceTask } from '../../import/import-plan.ts';
import { ownAddresses } from '../addresses.ts';
import { clusterPort, isHealthy, isMember } from '../facts.ts';
import { about } from '../host-faults.ts';
import { type SourceService, slotsOf, usesSlotNumber } from './layout.ts';
import { type EngineContainer, type EngineHost, hasLeft, removalFaults } from './record.ts';
import { attachableNames, containersOn } from './standalone.ts';

/** A volume that a running task mounts. */
export interface VolumeUse {
  readonly service: string;
  readonly name: string;
  readonly target: string;
  /** Whether the next task gets another volume, because this one has no name or a name with an ID. */
  readonly isAnonymous: boolean;
}

export interface InspectedHost extends EngineHost {
  /** The anonymous volumes that contain files. */
  readonly filled: readonly VolumeUse[];
}

/** The login with which the registry has answered, which is absent for a public image, or the registry's refusal. */
export interface ImageAccess {
  readonly login?: { readonly header: string; readonly origin: string };
  readonly refusal?: string;
  /** After a refusal, the hosts that have the image. */
  readonly copies?: readonly { readonly host: string; readonly content: string }[];
}

export interface Inspection {
  readonly swarm: SourceSwarm;
  readonly hosts: readonly InspectedHost[];
  readonly images: ReadonlyMap<string, ImageAccess>;
}

const unfinishedUpdates = ['updating', 'paused', 'rollback_started', 'rollback_paused'];

/** An update stays paused after one failed task, even if its successor runs. The Swarm shows no runtime in a task. */
function hasCurrentSpec(task: SourceTask, { Spec }: SourceService): boolean {
  return sameValue({ ...task.Spec, Runtime: '' }, { ...Spec.TaskTemplate, Runtime: '' });
}

export function imageOf({ Spec }: SourceService): string {
  return Spec.TaskTemplate.ContainerSpec?.Image ?? '';
}

/** Returns the hosts that have the image, or none if their copies differ. */
export function agreedHolders({ copies = [] }: ImageAccess): string[] {
  return copies.every(({ content }) => content === copies[0]!.content) ? copies.map(({ host }) => host) : [];
}

export function swarmNodeOf({ engineSwarm }: EngineHost, { nodes }: SourceSwarm): ListedNode | undefined {
  return nodes.find(({ ID }) => ID === engineSwarm.NodeID);
}

export function volumeUses(containers: readonly EngineContainer[], { services }: SourceSwarm): VolumeUse[] {
  return containers.flatMap(({ Labels, Mounts }) => {
    const Spec = services.find(({ ID }) => ID === Labels?.['com.docker.swarm.service.id'])?.Spec;
    const plain = (path: string) => path.replace(/\/+$/, '');
    return (Mounts ?? []).flatMap(({ Type, Name: name = '', Destination: target }) => {
      if (!Spec || Type !== 'volume') return [];
      const source = Spec.TaskTemplate.ContainerSpec?.Mounts?.find(
        ({ Target }) => plain(Target) === plain(target),
      )?.Source;
      return { service: Spec.Name, name, target, isAnonymous: !source || /\.(ID|Task\.Name)\b/.test(source) };
    });
  });
}

/** Returns why a host can't be asked as a node of a Swarm. */
export function engineFault(host: EngineHost): string | undefined {
  const { LocalNodeState, Error: error } = host.engineSwarm;
  if (isMember(host))
    return `${host.name}: it is already in a Shoal cluster. "shoal setup" without --from-swarm adds hosts to that`;
  if (hasLeft(host))
    return `${host.name}: its Docker is in no Swarm: leave it out. "shoal setup" without --from-swarm adds hosts later`;
  if (LocalNodeState === 'locked') return `${host.name}: it is locked: run "docker swarm unlock" on it`;
  return LocalNodeState === 'active' && !error
    ? undefined
    : `${host.name}: its Swarm does not work: ${error || LocalNodeState}`;
}

export function nodeFaults({ swarm, hosts }: Inspection): string[] {
  const ofNodes = swarm.nodes.flatMap((node) => {
    const isNamed = hosts.some((host) => swarmNodeOf(host, swarm) === node);
    const remove = `${node.Spec.Role === 'manager' ? `docker node demote ${node.ID} && ` : ''}docker node rm ${node.ID}`;
    const port = node.ManagerStatus?.Addr ? splitHostPort(node.ManagerStatus.Addr).port : clusterPort;
    return about(`node ${nodeName(node)}`, [
      isHealthy(node)
        ? !isNamed && `it is missing from the command: add USER@${node.Status.Addr}`
        : `it is down: start it, or give up its data with "${remove}"`,
      node.Spec.Availability === 'pause' &&
        `it is paused: run "docker node update --availability active ${node.ID}", or drain it`,
      port !== clusterPort && `it listens on port ${port}, and setup can use only ${clusterPort}: demote it`,
    ]);
  });
  const ofHosts = hosts.flatMap((host) => {
    const [node, { NodeAddr }] = [swarmNodeOf(host, swarm), host.engineSwarm];
    if (!node || isMember(host))
      return engineFault(host) ?? `${host.name}: it belongs to another Swarm: leave it out`;
    return about(host.name, [
      nodeName(node) !== host.hostname &&
        `the Swarm calls it ${nodeName(node)}, and Shoal would call it ${host.hostname}: run "hostnamectl set-hostname ${nodeName(node)}" on it`,
      !NodeAddr.includes(':') &&
        !ownAddresses(host).includes(NodeAddr) &&
        `its address in the Swarm, ${NodeAddr}, is not one of its own, and behind NAT Shoal needs further ports: move without an outage (docs/guides/moving.md)`,
      ...(containersOn(host, attachableNames(swarm.networks)).length > 0 ? removalFaults(host) : []),
    ]);
  });
  return [...ofNodes, ...ofHosts];
}

/** An image that has neither a digest nor a registry's name has probably been built on the nodes, so the Swarm can't pull it either. */
export function isFromRegistry(image: string): boolean {
  return image.includes('@') || registryOf(image) !== dockerHub;
}

export function serviceFaults(
  { swarm, hosts, images }: Inspection,
  acceptedLosses: readonly string[],
): string[] {
  return swarm.services.flatMap((service) => {
    const { Name, Mode } = service.Spec;
    const [image, update] = [imageOf(service), service.UpdateStatus?.State ?? ''];
    const access = images.get(image) ?? {};
    const { refusal, copies = [] } = access;
    const accept = `or add --accept-loss ${Name}`;
    const login = `docker login${registryOf(image) === dockerHub ? '' : ` ${registryOf(image)}`}`;
    const losses = [
      refusal &&
        isFromRegistry(image) &&
        agreedHolders(access).length === 0 &&
        `its image ${image} can’t be pulled (${refusal}), and ${copies.length > 0 ? 'differs between the nodes' : 'no node has it'}: run "${login}" here or on a manager, ${accept}`,
      ...hosts.flatMap(({ hostname, engineRoot, filled }) =>
        filled
          .filter((use) => use.service === Name)
          .map(
            ({ name, target }) =>
              `the data in its anonymous volume at ${target} would be lost: while nothing writes, run "docker volume create NEW && cp -a ${engineRoot}/volumes/${name}/_data ${engineRoot}/volumes/NEW" on ${hostname}, and mount NEW with a constraint on that node; ${accept}`,
          ),
      ),
    ];
    const slots = slotsOf(swarm, service);
    const hasGap = Mode.Replicated && slots.some(({ number }, index) => number !== index + 1);
    return about(`service ${Name}`, [
      ...(acceptedLosses.includes(Name) ? [] : losses),
      unfinishedUpdates.includes(update) &&
        slots.some(({ task }) => isLive(task) && !hasCurrentSpec(task, service)) &&
        `its last update is not complete, so its tasks may run another version than it would start: ${update.endsWith('paused') ? `go on with "docker service update -d ${Name}", or return to its previous spec with "docker service rollback -d ${Name}"` : 'wait for it'}`,
      service.JobStatus &&
        slots.some(({ task }) => hasRunningContainer(task)) &&
        'the job is running, and would begin again: wait until it has ended, or remove it',
      hasGap &&
        usesSlotNumber(service) &&
        'it uses {{.Task.Slot}}, and its slots have a gap, which would be closed: scale it up until no number is missing',
    ]);
  });
}
