/**
 * The request and response of POST /swarm/volumes/of-images, which returns the paths that images declare with `VOLUME`. With `/pull` appended, a node
 * pulls the image if none of the queried nodes has it.
 */
import type { Platform } from '../objects/objects.ts';

/** One image to look up. The request body lists them in its field `Images`. */
export interface ImageQuestion {
  readonly Image: string;
  /** The name of a service that runs or will run the image. That service's nodes are queried first, with its registry credentials. */
  readonly Service: string;
  readonly Constraints?: readonly string[] | undefined;
  readonly Platforms?: readonly Platform[] | undefined;
  /** Credentials in the format of X-Registry-Auth. They override the service's credentials. */
  readonly RegistryAuth?: string | undefined;
}

export const maxImageQuestions = 500;

/** The answer for one image, in the order of the request. If neither field is set, a node has to pull the image first. */
export interface ImageAnswer {
  readonly Volumes?: readonly string[];
  /** Why no node could report the image's volumes. */
  readonly Problem?: string;
}
