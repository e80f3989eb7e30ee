/**
 * Builds the job that runs a one-off container of a service. The job has the service's image, environment, secrets, networks and volumes.
 * It has nothing that would bring it traffic or act on the service's data, such as ports, aliases, routes and backups. Pure.
 */
import type { OneOffOverrides } from '../../../proto/api/services.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Mount, Service, ServiceSpec, Task } from '../../../proto/objects/objects.ts';
import { stackLabel } from '../../../proto/objects/objects.ts';
import { currentTask, hasRunningContainer } from '../../../proto/objects/task-state.ts';
import { restartGraceMsOf } from '../../../proto/options/cluster-settings.ts';
import { privilegeOptions } from '../../../proto/options/privilege-grants.ts';
import { optionLabel, serviceOption } from '../../../proto/options/service-options.ts';
import { volumeMountsOf, writableBinds } from '../../../proto/options/volume-mounts.ts';
import { projectServiceLabel } from '../../../proto/syntax/host-directory.ts';
import { followedFilesLabel, writtenVolumesOf } from '../../../proto/volumes/sent-files.ts';
import type { View } from '../view.ts';
import { isSingle } from '../volumes/rules.ts';

const keptOptions = [
  ...privilegeOptions,
  'hooks',
  'network.of',
  'dockerSocket',
  'files.writable',
  'files.userOwned',
] as const;
/** Other labels are left out, because proxies such as Traefik read them and would send the container requests. */
const keptLabels = new Set([
  stackLabel,
  projectServiceLabel,
  followedFilesLabel,
  ...keptOptions.map(optionLabel),
]);
const maximumNameLength = 63;

/** `deployed` is the service of the same name as `spec`, if there is one. `suffix` makes the job's name unique. */
export function oneOffSpec(
  view: View,
  spec: ServiceSpec,
  deployed: Service | undefined,
  { Env = [], ...overrides }: OneOffOverrides,
  suffix: string,
): ServiceSpec {
  const { ContainerSpec, Networks, Placement, RestartPolicy: _, ...template } = spec.TaskTemplate;
  const replica = deployed && replicaToJoin(view, spec, deployed);
  const isOwner = isSingle(spec) && serviceOption(spec.Labels, 'volume.sticky') !== false;
  const names = new Set(Env.map((entry) => entry.split('=', 1)[0]));
  const ending = `-run-${suffix}`;
  return {
    Name: `${spec.Name.slice(0, maximumNameLength - ending.length)}${ending}`,
    Labels: {
      ...Object.fromEntries(Object.entries(spec.Labels).filter(([label]) => keptLabels.has(label))),
      [optionLabel('oneOff')]: isOwner ? 'single' : 'shared',
      // A daemon that is killed can't announce its restart, and nothing could replace this container.
      [optionLabel('partition')]: `wait:${restartGraceMsOf(view.cluster()?.Spec)}ms`,
    },
    Mode: { ReplicatedJob: { MaxConcurrent: 1, TotalCompletions: 1 } },
    TaskTemplate: {
      ...template,
      ContainerSpec: {
        ...ContainerSpec,
        // As in Docker, another entrypoint doesn't get the service's arguments.
        ...(overrides.Command && { Args: [] }),
        ...overrides,
        Env: [...(ContainerSpec.Env ?? []).filter((entry) => !names.has(entry.split('=', 1)[0])), ...Env],
        Mounts: (ContainerSpec.Mounts ?? []).map((mount) => mountOf(mount, spec, deployed, replica)),
        Healthcheck: { Test: ['NONE'] },
      },
      Networks: (Networks ?? []).map(({ Target }) => ({ Target })),
      Placement: {
        ...Placement,
        Constraints: [
          ...(replica ? [`node.id == ${replica.NodeID}`] : []),
          ...(Placement?.Constraints ?? []),
        ],
      },
      RestartPolicy: { Condition: 'none' },
    },
  };
}

/** Returns the task whose node has the service's data. A volume with a record needs none, because the record decides the node. */
function replicaToJoin(view: View, spec: ServiceSpec, { ID }: Service): Task | undefined {
  const hasBind = writableBinds(spec).length > 0;
  if (!hasBind && volumeMountsOf(spec, ID).length + writtenVolumesOf(spec).length === 0) return undefined;
  const tasks = view.find('task', 'service', ID).filter(({ NodeID }) => NodeID !== undefined);
  const isUp = (task: Task) => view.get('node', task.NodeID)?.Status.State !== 'down';
  const running = tasks.find((task) => hasRunningContainer(task) && isUp(task));
  const isUnrecorded = !isSingle(spec) || (hasBind && !(projectServiceLabel in spec.Labels));
  return running ?? (isUnrecorded ? currentTask(tasks) : undefined);
}

/** Returns a node that has run the job's image for its stack. The container then starts without a pull, also while the registry is down. */
export function nodeWithImage(view: View, { Labels, TaskTemplate }: ServiceSpec): NodeId | undefined {
  const hasImage = ({ RevisionID }: Task) =>
    view.get('revision', RevisionID)?.Spec.TaskTemplate.ContainerSpec.Image ===
    TaskTemplate.ContainerSpec.Image;
  return view
    .find('service', 'stack', Labels[stackLabel] ?? '')
    .flatMap(({ ID }) => view.find('task', 'service', ID))
    .findLast((task) => task.Status.ContainerStatus?.ContainerID && hasImage(task))?.NodeID;
}

/** Gives the container the volumes of one replica. A template would otherwise expand to the job's own name and slot. */
function mountOf(
  mount: Mount,
  spec: ServiceSpec,
  deployed: Service | undefined,
  replica: Task | undefined,
): Mount {
  const volume = volumeMountsOf(spec, deployed?.ID ?? '').find(({ target }) => target === mount.Target);
  if (!volume || volume.isBind || volume.scope === 'node') return mount;
  const { Source: _, ...anonymous } = mount;
  if (volume.scope === 'task') return anonymous;
  return { ...mount, Source: volume.nameIn(replica ? (replica.Slot ?? replica.NodeID!) : 1) };
}
