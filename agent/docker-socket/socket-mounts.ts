/**
 * Decides which tasks get shoald's socket in place of the engine's socket, and rewrites their mounts. Pure. In: a task as the managers sent it. Out: a
 * local copy of the task, from which the container is created. The managers never see this copy.
 */
import { dockerSocketLabel } from '../../proto/options/docker-socket.ts';
import type { WireTask } from '../message-conversion.ts';

/** The usual paths of an engine's socket; /var/run is a link to /run. */
const usualPaths = ['/var/run/docker.sock', '/run/docker.sock'];

type Mounts = NonNullable<NonNullable<NonNullable<WireTask['spec']>['container']>['mounts']>;

/** Whether `task` should get shoald's socket: the task mounts the engine's socket at `enginePath`, and its service has not opted out. */
export function wantsClusterSocket(task: WireTask, enginePath: string): boolean {
  if (task.service_annotations?.labels?.[dockerSocketLabel] === 'engine') return false;
  return (task.spec?.container?.mounts ?? []).some((mount) => isEngineSocket(mount, enginePath));
}

/** Returns `task` with the socket at `path` mounted in place of the engine's socket. */
export function withClusterSocket(task: WireTask, enginePath: string, path: string): WireTask {
  const { spec } = task;
  if (spec?.container === undefined) return task;
  const mounts = (spec.container.mounts ?? []).map((mount) =>
    isEngineSocket(mount, enginePath) ? { ...mount, source: path } : mount,
  );
  return { ...task, spec: { ...spec, container: { ...spec.container, mounts } } };
}

function isEngineSocket({ type, source = '' }: Mounts[number], enginePath: string): boolean {
  return (type ?? 'BIND') === 'BIND' && [...usualPaths, enginePath].includes(source);
}
