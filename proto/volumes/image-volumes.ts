/**
 * The request and response of POST /swarm/volumes/of-images: the paths that images declare with `VOLUME`. With `/pull`
 * after that path, a node pulls an image that none of the asked nodes has.
 */
import type { Platform } from '../objects/objects.ts';

export interface ImageQuestion {
  readonly Image: string;
  /** The name of a service that runs the image or is to run it. Its nodes are asked first, with its credentials. */
  readonly Service: string;
  readonly Constraints?: readonly string[] | undefined;
  readonly Platforms?: readonly Platform[] | undefined;
  /** As X-Registry-Auth. It takes the place of the service's credentials. */
  readonly RegistryAuth?: string | undefined;
}

export interface ImageVolumesRequest {
  readonly Images: readonly ImageQuestion[];
}

export const maxImageQuestions = 500;

/** The response has one for each question, in their order. Neither field: the nodes have to pull the image first. */
export interface ImageAnswer {
  readonly Volumes?: readonly string[];
  /** Why no node could tell. */
  readonly Problem?: string;
}
