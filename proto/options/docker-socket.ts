/**
 * The option that chooses which program serves a Docker socket that a service mounts. Managers validate the option, and agents apply it when they create
 * a container.
 */
import type { ContainerSpec } from '../objects/objects.ts';

/** The label of the service option. Its value is one of dockerSocketTargets. */
export const dockerSocketLabel = 'shoal.docker-socket';

/**
 * - `cluster`, the default: the node's shoald, which answers for the cluster and for the engine.
 * - `engine`: the engine alone.
 */
export const dockerSocketTargets = ['cluster', 'engine'] as const;

export function isDockerSocket(path: string): boolean {
  return path.endsWith('/docker.sock');
}

export function mountsDockerSocket({ Mounts = [] }: ContainerSpec): boolean {
  return Mounts.some(({ Type, Source = '' }) => Type === 'bind' && isDockerSocket(Source));
}
