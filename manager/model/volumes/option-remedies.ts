/** Describes a conflict over a volume's options, and writes the commands that end it. Pure. */
import type { Remedy } from '../../../proto/api/problems.ts';
import { nodeName } from '../../../proto/objects/node.ts';
import type { Mount, Service } from '../../../proto/objects/objects.ts';
import { looksSecret } from '../../../proto/objects/secret-values.ts';
import { isOneOff } from '../../../proto/options/service-options.ts';
import { hostPathOf, isLocalDriver, volumeMountsOf } from '../../../proto/options/volume-mounts.ts';
import { hashOf, isOfProject, serviceDirectoryName } from '../../../proto/syntax/host-directory.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { shellLine } from '../../../proto/syntax/shell-line.ts';
import { nounWithNames } from '../../../proto/syntax/wording.ts';
import { namedNodes } from '../named-nodes.ts';
import type { View } from '../view.ts';
import { volumeNamed } from './claims.ts';
import { deployedMountsOf, type OptionConflict } from './option-conflicts.ts';
import { keepsData } from './rules.ts';

/** Each node adds a long command to the message. */
const offeredNodes = 3;
const copyTarget = '/shoal-target';
/** Files in the new place may be the better data, and two sets of files must never be mixed. */
const copyScript = `if ls -A ${copyTarget} | grep -vx lost+found; then echo the new place is not empty; exit 1; fi; cp -a "$0/." ${copyTarget} && sync`;

export function describeConflict({ holders }: OptionConflict): string {
  const names = holders.map(({ node }) => nodeName(node));
  const nodes = nounWithNames('node', names);
  return holders.every(({ copy }) => copy.IsExternal)
    ? `exists with other options on ${nodes}`
    : `has its data on the disk of ${nodes}`;
}

/** `view` has the services as they are deployed. */
export function conflictRemedies(view: View, conflict: OptionConflict): Remedy[] {
  const { name, holders, mount } = conflict;
  // Other drivers may delete the data together with the volume.
  if (holders.some(({ copy }) => copy.IsExternal && copy.Options === undefined))
    return [{ Text: 'to use the new options, give the volume another name' }];
  const steps = new Steps(view, conflict);
  const { Name, Options = {} } = mount.VolumeOptions?.DriverConfig ?? {};
  const hasPlace =
    conflict.options === undefined || (Options.device !== undefined && Options.type !== 'tmpfs');
  const sources = hasPlace && isLocalDriver(Name) ? steps.sources() : [];
  const secrets = Object.keys(Options).filter((key) => isSecret(key, Options[key]!));
  const variables = secrets
    .map((key) => `, with the option ${key} in the variable ${variableOf(key)}`)
    .join('');
  const then = steps.needsDeploy ? ' before you deploy again' : '';
  return [
    ...sources.map((node) => ({
      Text: `to stop its services and move the data of ${node} to the new, empty place${then}${variables}`,
      Command: steps.move(node),
    })),
    {
      Text: `to use what is in the new place, and ${steps.isOnDisk ? `keep the present data only in ${name}.tar` : 'leave the present data where it is'}${then}${steps.keepsServices ? variables : ''}`,
      Command: steps.leave(),
    },
  ];
}

class Steps {
  readonly isOnDisk: boolean;
  readonly #conflict: OptionConflict;
  readonly #ownerId: string | undefined;
  /** The node with the directory that the volume's present options bind. Other nodes may have the volume too, but not its data. */
  readonly #directoryOwnerId: string | undefined;
  /** The holders' names in commands. */
  readonly #nodes: readonly { reference: string; id: string; isOnDisk: boolean }[];
  readonly #users: readonly { service: Service; mount: Mount }[];

  constructor(view: View, conflict: OptionConflict) {
    const named = namedNodes(view.list('node'));
    this.#conflict = conflict;
    this.#nodes = conflict.holders.map(({ node: { ID: id }, copy }) => {
      const { reference } = named.find(({ node }) => node.ID === id)!;
      return { reference, id, isOnDisk: !copy.IsExternal };
    });
    this.isOnDisk = this.#nodes.some(({ isOnDisk }) => isOnDisk);
    this.#ownerId = volumeNamed(view, conflict.name)?.NodeID;
    this.#users = deployedMountsOf(view, conflict.name);
    [this.#directoryOwnerId] = this.#users.flatMap(({ service: { ID, Spec }, mount }) =>
      volumeMountsOf(Spec, ID)
        .filter(({ path, target }) => path && target === mount.Target)
        .flatMap(({ nameIn }) => volumeNamed(view, nameIn(1))?.NodeID ?? []),
    );
  }

  get needsDeploy(): boolean {
    const waits = (service: Service) => !isKept(service) || isOfProject(service.Spec.Labels);
    return this.#users.length === 0 || this.#users.some(({ service }) => waits(service));
  }

  get keepsServices(): boolean {
    return this.#users.some(({ service }) => isKept(service));
  }

  /** The nodes whose data can be moved. Without an owner, the user chooses. */
  sources(): string[] {
    const owners = this.#nodes.filter(({ id }) => id === (this.#ownerId ?? this.#directoryOwnerId));
    const nodes =
      this.#ownerId || owners.length > 0
        ? owners
        : this.#nodes.filter(({ isOnDisk }) => isOnDisk === this.isOnDisk);
    // All nodes see the same files of a server.
    const isOnServer = this.#conflict.holders.every(({ copy }) => copy.IsExternal && !copy.IsOnNode);
    return nodes.slice(0, isOnServer ? 1 : offeredNodes).map(({ reference }) => reference);
  }

  /** A job copies the data, so that the engine mounts the new place exactly as it will for the service. */
  move(node: string): string {
    const { name, mount, service, options } = this.#conflict;
    const job = jobName(name);
    const next = `${name}.new`;
    const { Image } = (this.#users[0]?.service ?? service).Spec.TaskTemplate.ContainerSpec;
    const { id } = this.#nodes.find(({ reference }) => reference === node)!;
    const { DriverConfig } = mount.VolumeOptions ?? {};
    const target = { ...mount, Source: next, Target: copyTarget, ReadOnly: false };
    const copy = [
      `${shoal} service create --quiet --name ${job} --mode replicated-job --restart-condition none --constraint node.id==${id}`,
      // The job waits for the service's containers to stop only if its mount is writable.
      `--mount ${mountFlag({ Type: 'volume', Source: name, Target: mount.Target })}`,
      `--mount ${mountFlag({ ...target, VolumeOptions: { NoCopy: true, ...(DriverConfig && { DriverConfig }) } })}`,
      `--no-resolve-image --no-healthcheck --user 0 --entrypoint sh ${shellLine([Image, '-c', copyScript, mount.Target])}`,
    ].join(' ');
    const finish =
      options === undefined
        ? [`${shoal} volume copy --node ${node} ${next} ${name}`, `${shoal} volume rm ${next}`]
        : [`${shoal} volume rm --node ${node} ${next}`];
    const path = hostPathOf(mount);
    // The job's record of the directory is missing on a network file system.
    if (path) finish.push(ifPresent(`${shoal} volume rm ${serviceDirectoryName(job, path)}`));
    // Other nodes may have an empty directory at that path, and only a service that keeps its data looks for the files.
    const needsPin = path && this.#users.some(({ service }) => isScaled(service) && !keepsData(service));
    const placement = needsPin ? ` --constraint-add node.id==${id}` : '';
    const removal = `${shoal} service rm ${job}`;
    return this.#around(node, [ifPresent(removal), copy, removal], finish, placement);
  }

  leave(): string {
    const { name } = this.#conflict;
    const save = this.isOnDisk ? [`${shoal} volume export --stop ${name} ${name}.tar`] : [];
    return this.#around(this.sources()[0] ?? 'NODE', save, []);
  }

  /** Stops the services, runs `before`, removes the volume, runs `after`, and gives the services that were kept the new mount. */
  #around(node: string, before: readonly string[], after: readonly string[], placement = ''): string {
    const { name, mount: wanted } = this.#conflict;
    const kept = this.#users.filter(({ service }) => isKept(service));
    const removed = this.#users.filter(({ service }) => !isKept(service));
    const scaled = kept.filter(({ service }) => isScaled(service));
    const stopped = kept.filter(({ service }) => !isScaled(service));
    // A failed attempt leaves its job, and the services without replicas.
    const isRetry = this.#users.some(({ service }) => service.Spec.Name === jobName(name));
    const update = `${shoal} service update --quiet`;
    const { DriverConfig } = wanted.VolumeOptions ?? {};
    return [
      ...new Set([
        ...scaled.map(({ service }) => `${update} --replicas 0 ${service.Spec.Name}`),
        ...stopped.map(({ service }) => `${shoal} service stop ${service.Spec.Name}`),
        ...removed.map(({ service }) => `${shoal} service rm ${service.Spec.Name}`),
      ]),
      ...(this.isOnDisk && !this.#ownerId ? [`${shoal} volume assign ${name} ${node}`] : []),
      ...before,
      ...kept.map(
        ({ service, mount }) => `${update} ${shellLine(['--mount-rm', mount.Target, service.Spec.Name])}`,
      ),
      // The copies on other disks stay, and are not used again.
      ...(this.isOnDisk ? [`${shoal} volume rm ${name}`] : []),
      ...this.#nodes.flatMap(({ reference, isOnDisk }) =>
        isOnDisk ? [] : `${shoal} volume rm --node ${reference} ${name}`,
      ),
      ...after,
      ...kept.map(({ service, mount }) => {
        const { Spec } = service;
        const { DriverConfig: _, ...others } = mount.VolumeOptions ?? {};
        const flag = mountFlag({
          ...mount,
          VolumeOptions: { ...others, ...(DriverConfig && { DriverConfig }) },
        });
        const replicas = Spec.Mode.Replicated?.Replicas || Number(isRetry);
        const start = isScaled(service) ? `${placement} --replicas ${replicas}` : '';
        return `${update} --mount-add ${flag}${start} ${Spec.Name}`;
      }),
      // `compose up` starts a project's services, in the order of their dependencies.
      ...new Set(
        stopped
          .filter(({ service }) => !isOfProject(service.Spec.Labels) && (isRetry || !service.IsStopped))
          .map(({ service }) => `${shoal} service start --quiet ${service.Spec.Name}`),
      ),
    ].join(' && ');
  }
}

/**
 * No service may mount a volume that is removed, so services lose the mount for a while. Removing them would lose their settings from flags, such as
 * a route's password. Only one-off containers and jobs outside of projects are removed: they have no routes, and a start would run them again.
 */
function isKept({ Spec, JobStatus }: Service): boolean {
  return !isOneOff(Spec) && (!JobStatus || isOfProject(Spec.Labels));
}

/** Whether the commands take the service's replicas away and give them back. Other services are stopped. */
function isScaled({ Spec }: Service): boolean {
  return Spec.Mode.Replicated !== undefined && !isOfProject(Spec.Labels);
}

function ifPresent(removal: string): string {
  return `{ ${removal} >/dev/null 2>&1 || true; }`;
}

function jobName(volume: string): string {
  return `copy-${hashOf(volume)}`;
}

/** A refused deploy prints the commands, perhaps into the log of a CI system, so they take such an option from the shell. */
function isSecret(key: string, value: string): boolean {
  return looksSecret(`${key}=${value}`);
}

function variableOf(key: string): string {
  return `VOLUME_${key.replace(/\W/g, '_').toUpperCase()}`;
}

/** Returns the value of `--mount` as one shell word. */
function mountFlag({ Source, Target, ReadOnly, VolumeOptions = {} }: Mount): string {
  const { NoCopy, Subpath, Labels = {}, DriverConfig } = VolumeOptions;
  const options = Object.entries(DriverConfig?.Options ?? {});
  const fields = [
    `src=${Source}`,
    `dst=${Target}`,
    ...(ReadOnly ? ['readonly'] : []),
    ...(NoCopy ? ['volume-nocopy'] : []),
    ...(Subpath ? [`volume-subpath=${Subpath}`] : []),
    ...Object.entries(Labels).map(([key, value]) => `volume-label=${key}=${value}`),
    ...(DriverConfig?.Name ? [`volume-driver=${DriverConfig.Name}`] : []),
    ...options.flatMap(([key, value]) => (isSecret(key, value) ? [] : `volume-opt=${key}=${value}`)),
  ];
  const text = fields
    .map((field) => (/[,"]/.test(field) ? `"${field.replaceAll('"', '""')}"` : field))
    .join(',');
  const secrets = options.flatMap(([key, value]) =>
    isSecret(key, value) ? `${shellLine([`,"volume-opt=${key}=`])}"\${${variableOf(key)}:?}"'"'` : [],
  );
  return shellLine([text]) + secrets.join('');
}
