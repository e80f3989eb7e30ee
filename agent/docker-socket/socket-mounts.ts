/**
 * Decides which socket a task gets that mounts the engine's, and rewrites its mounts. Pure. In: a task as the managers sent it. Out: a
 * local copy of the task, from which the container is created. The managers never see this copy.
 */
import { isUsualSocket } from '../../proto/engine/socket-paths.ts';
import { dockerSocketLabel } from '../../proto/options/docker-socket.ts';
import type { WireTask } from '../message-conversion.ts';

type Mounts = NonNullable<NonNullable<NonNullable<WireTask['spec']>['container']>['mounts']>;

/** Returns which socket `task` should get in place of the engine's socket at `enginePath`, or undefined if it doesn't mount that. */
export function wantedSocket(task: WireTask, enginePath: string): 'cluster' | 'engine' | undefined {
  if (!task.spec?.container?.mounts?.some((mount) => isEngineSocket(mount, enginePath))) return undefined;
  return task.service_annotations?.labels?.[dockerSocketLabel] === 'engine' ? 'engine' : 'cluster';
}

/** Returns `task` with the socket at `path` mounted in place of the engine's socket. */
export function withSocket(task: WireTask, enginePath: string, path: string): WireTask {
  const { spec } = task;
  if (spec?.container === undefined) return task;
  const mounts = (spec.container.mounts ?? []).map((mount) =>
    isEngineSocket(mount, enginePath) ? { ...mount, source: path } : mount,
  );
  return { ...task, spec: { ...spec, container: { ...spec.container, mounts } } };
}

function isEngineSocket({ type, source = '' }: Mounts[number], enginePath: string): boolean {
  return (type ?? 'BIND') === 'BIND' && (isUsualSocket(source) || source === enginePath);
}
