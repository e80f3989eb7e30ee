/**
 * Prepares everything that a task's container needs, in parallel, and creates the container. In: the task. Out: its networks,
 * files, image and container. To add a preparation step, add an entry to `work`.
 */

import { clusterDigestOf, engineImageName } from '../../proto/images/cluster-images.ts';
import { taskIdLabel } from '../../proto/objects/container-labels.ts';
import { ignoring, isShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, delay, untilAborted } from '../../proto/runtime/runtime.ts';
import { cleanPath, maxImageVolumes } from '../../proto/volumes/kept-volumes.ts';
import type { DockerSocket } from '../docker-socket/docker-socket.ts';
import {
  type Attachment,
  containerOf,
  containerRequest,
  hasOwnFileAt,
  type NodeForTasks,
} from '../engine/container-spec.ts';
import { createdContainer } from '../engine/created-container.ts';
import type { ContainerRequest, ContainerState, Engine, PullResult } from '../engine/engine.ts';
import { isMissingNetwork } from '../engine/network-refusals.ts';
import type { ClusterImages } from '../images/images.ts';
import type { WireTask } from '../message-conversion.ts';
import type { TaskNetworks } from '../network/bridge/task-networks.ts';
import type { GuardedStart, StartGuard } from '../volumes/start-guard.ts';
import { hostsFile } from './hosts-file.ts';
import type { ProgressReporter } from './progress-reporter.ts';
import { networkFiles, planFiles, type TaskFiles, type TaskSecrets } from './secret-files.ts';
import { inNetworkOf, type SharedNetworks } from './shared-networks.ts';

const shortIdLength = 12;
/** The managers answer within a few log entries, and the poll reads only memory. */
const answerPollMs = 50;

export interface PreparationOptions {
  readonly clock: Clock;
  readonly engine: Engine;
  readonly node: () => NodeForTasks;
  readonly networks: TaskNetworks;
  readonly files: TaskFiles;
  readonly payloads: TaskSecrets;
  readonly volumeGuard: StartGuard;
  readonly sharedNetworks: SharedNetworks;
  /** Absent when the engine has no images. */
  readonly clusterImages?: ClusterImages | undefined;
  /** Absent when tasks get the engine's own socket. */
  readonly dockerSocket?: DockerSocket | undefined;
}

export interface PreparedContainer {
  readonly request: ContainerRequest;
  /** Why the node's local image is used. Set only when that image may be outdated. */
  readonly pullWarning: string | undefined;
  /** Completes the files before the container starts. This needs the container's user, and its id, which is the default host name. */
  onCreated(containerId: string): Promise<void>;
}

interface Preparing {
  readonly signal: AbortSignal;
  /** Reports the paths that the image declares with `VOLUME`. Absent for a container that the managers don't know as a task. */
  readonly onImageVolumes?: (paths: readonly string[]) => void;
  /** Set for the task's own container, as opposed to one that a restore runs from its spec. */
  readonly isTask?: true;
  /** Set for a container that exists, and so has its image. */
  readonly isKept?: boolean;
}

/** `currentTask` is a function, because the managers may send the task again while its image is pulled. */
export async function prepareContainer(
  currentTask: () => WireTask,
  options: PreparationOptions,
  progress: ProgressReporter,
  preparing: Preparing,
): Promise<PreparedContainer> {
  const { engine, networks, files, payloads, dockerSocket } = options;
  const task = currentTask();
  const taskId = task.id ?? '';
  const node = options.node();
  const planned = planFiles(task, node, payloads);
  const allFiles = (attachment: Attachment, hostname: string) => {
    const hosts = hostsFile(task, attachment, hostname);
    return [...planned, ...networkFiles(task, attachment), ...(hosts ? [hosts] : [])];
  };
  const attached = progress.during('joining its networks', networks.attach(task));
  const pulling: Promise<PullResult> = preparing.isKept
    ? Promise.resolve({})
    : progress.during(
        `pulling image ${containerOf(task).image}`,
        pullImage(task, options, progress, preparing.signal),
      );
  const withMounts = async () => {
    await pulling;
    if (!preparing.isKept) await awaitImageVolumes(currentTask, options, progress, preparing);
    return dockerSocket?.attach(currentTask());
  };
  const work = [
    attached,
    attached.then((attachment) =>
      progress.during(
        `writing its ${planned.length > 0 ? 'secrets and configs' : 'network files'}`,
        files.write(taskId, allFiles(attachment, '')),
      ),
    ),
    pulling,
    withMounts(),
  ] as const;
  // Wait for all steps, because a file or network that is created after the task was abandoned would never be removed.
  await Promise.allSettled(work);
  const [attachment, mounts, pulled, taskWithSocket] = await Promise.all(work);
  const own = containerRequest(taskWithSocket ?? currentTask(), node, attachment, mounts);
  // A guest whose sidecar has gone meanwhile gets a container without a network, which is never started.
  const sidecar = preparing.isTask ? options.sharedNetworks.sidecarOf(task) : 'absent';
  const request = typeof sidecar === 'object' ? inNetworkOf(sidecar.containerId, own) : own;
  const onCreated = async (containerId: string): Promise<void> => {
    const hostname = String(request.config.Hostname || containerId.slice(0, shortIdLength));
    const complete = allFiles(attachment, hostname);
    const hasHostsFile = complete.at(-1)?.replacesEngineFile && mounts.length === complete.length;
    if (hasHostsFile) await files.rewrite(taskId, complete);
    const user = planned.some(({ isUserOwned }) => isUserOwned)
      ? await engine.userOf?.(containerId)
      : undefined;
    if (user && user.uid !== 0) await files.giveTo(taskId, planned, user);
  };
  return { request, pullWarning: pulled.warning, onCreated };
}

/**
 * The engine would give a `VOLUME` of the image an anonymous volume, which no later task finds. Only a node that has the image knows
 * these paths, so it reports them, and the managers send the task again with named volumes.
 */
async function awaitImageVolumes(
  currentTask: () => WireTask,
  { engine, clock }: PreparationOptions,
  progress: ProgressReporter,
  { signal, onImageVolumes }: Preparing,
): Promise<void> {
  if (!onImageVolumes || !currentTask().awaits_image_volumes) return;
  const declared = (await engine.imageVolumes(engineImageName(containerOf(currentTask()).image ?? ''))) ?? [];
  const unmounted = declared.map(cleanPath).filter((path) => !hasOwnFileAt(currentTask(), path));
  if (unmounted.length === 0) return;
  onImageVolumes(unmounted.slice(0, maxImageVolumes));
  const answered = async () => {
    while (currentTask().awaits_image_volumes) await untilAborted(delay(clock, answerPollMs), signal);
  };
  await progress.during('waiting for the managers to name the volumes of its image', answered());
}

async function pullImage(
  task: WireTask,
  { engine, clusterImages }: PreparationOptions,
  progress: ProgressReporter,
  signal: AbortSignal,
): Promise<PullResult> {
  const { image = '', pull_options: pull } = containerOf(task);
  if (clusterImages && clusterDigestOf(image)) {
    const onWait = (reason: string) => progress.report(`waiting for a manager that has its image: ${reason}`);
    await clusterImages.ensure(image, signal, onWait);
    return {};
  }
  const occasion = { revision: task.spec_version?.index, isUpdate: task.is_update };
  return engine.pull(image, pull?.registry_auth || undefined, signal, occasion);
}

/** Makes the exited container of a resumed task ready for its next start. Resolves with false if it doesn't fit the request. */
export async function reuseContainer(
  task: WireTask,
  containerId: string,
  { request, onCreated }: PreparedContainer,
  { engine, volumeGuard }: PreparationOptions,
  waiting: Pick<GuardedStart, 'signal' | 'onWait'>,
): Promise<boolean> {
  await volumeGuard.beforeCreate(task, waiting);
  const fits = await engine.reconnect(containerId, request).catch(ignoring('not-found'));
  if (fits) await onCreated(containerId);
  return fits === true;
}

/**
 * Creates the task's container, and resolves with whether it did. `onContainer` gets either the new container or a container
 * that an earlier attempt started.
 */
export async function createContainer(
  currentTask: () => WireTask,
  { request, onCreated }: PreparedContainer,
  { engine, networks, volumeGuard }: PreparationOptions,
  onContainer: (container: ContainerState) => void,
  { signal, onWait }: Pick<GuardedStart, 'signal' | 'onWait'>,
): Promise<boolean> {
  // Volumes are checked after the pull, because the engine would recreate a volume that was removed during the pull.
  await volumeGuard.beforeCreate(currentTask(), { signal, onWait });
  for (let attempt = 1; !signal.aborted; attempt += 1) {
    try {
      const { id } = await engine.create(request);
      onContainer(createdContainer(id, request));
      await onCreated(id);
      return true;
    } catch (error) {
      if (attempt > 2) throw error;
      if (isShoalError(error, 'already-exists')) {
        // The daemon was killed during an earlier attempt to run this task, and left the container behind.
        const [found] = await engine.list({ [taskIdLabel]: currentTask().id ?? '' });
        if (found === undefined) throw error;
        if (found.phase !== 'created' && found.phase !== 'dead') {
          onContainer(found);
          return false;
        }
        // A container that was never started may be incomplete.
        await engine.remove(found.id);
      } else if (isMissingNetwork(error)) {
        networks.forget();
        await networks.attach(currentTask());
      } else {
        throw error;
      }
    }
  }
  return false;
}
