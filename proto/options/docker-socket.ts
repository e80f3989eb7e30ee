/**
 * The option that chooses which program serves a Docker socket that a service mounts. Managers validate the option, and agents apply it when they create
 * a container.
 */

/** The label of the service option. Its value is one of dockerSocketTargets. */
export const dockerSocketLabel = 'shoal.docker-socket';

/**
 * - `cluster`, the default: the node's shoald, which answers for the cluster and for the engine.
 * - `engine`: the engine alone.
 */
export const dockerSocketTargets = ['cluster', 'engine'] as const;
