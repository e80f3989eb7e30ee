/**
 * Requests and responses about the images that the cluster keeps. A push has three steps, all at the same manager:
 *
 * 1. `POST /swarm/images/missing` says which blobs have to be sent.
 * 2. `PUT /swarm/images/blobs/DIGEST?size=BYTES` sends one of them, optionally with `Content-Encoding: gzip`. Digest and
 *    size are those of the uncompressed bytes.
 * 3. `POST /swarm/images` stores the image, once a majority of the managers has its blobs.
 *
 * `GET /swarm/images` lists the images, and `DELETE /swarm/images?name=NAME` removes those of a name.
 */
import type { Remedy } from '../objects/problem.ts';

export interface MissingBlobsRequest {
  readonly Digests: readonly string[];
}

export interface MissingBlobs {
  readonly Missing: readonly string[];
}

export interface ImagePush {
  /** The image's name in the user's engine. */
  readonly Name: string;
  /** The stack that the image belongs to. A user who is limited to one stack may leave it out. */
  readonly Stack?: string;
  /** The digest of the image's configuration, which lists the layers. */
  readonly Config: string;
  /** A tagged image is kept until it is removed or its tag moves. An untagged image is kept while a service revision needs it. */
  readonly IsTagged: boolean;
}

export interface ListedImage {
  /** The image's name with its tag, such as `shop/web:latest`. */
  readonly Name: string;
  readonly Digest: string;
  /** The reference that a service's spec uses: `shoal.internal/NAME@DIGEST`. */
  readonly Reference: string;
  readonly Stack?: string;
  readonly Platform: { readonly OS: string; readonly Architecture: string };
  /** The paths that the image declares as volumes. */
  readonly Volumes: readonly string[];
  /** The total uncompressed size of the image's blobs. */
  readonly Size: number;
  readonly PushedAt: string;
  readonly IsTagged: boolean;
  /**
   * Whether the caller's deploys resolve the plain name to this image instead of an image in a registry. This is true for a tagged image that the caller
   * or an admin has pushed.
   */
  readonly IsDefault: boolean;
  /** The names of the services that run the image or have the image in their history. */
  readonly Services: readonly string[];
  readonly History: readonly string[];
  /** How many managers have all of the image's blobs, lack some, or did not answer. Present only with `?copies=true`. */
  readonly Copies?: { readonly Complete: number; readonly Incomplete: number; readonly Unknown: number };
}

/** The result of removing a name. Removal is refused while a service runs the image. Images in a service's history only lose their tag. */
export interface ImageRemoval {
  /** The references of the removed images. */
  readonly Removed: readonly string[];
  readonly Kept: readonly { readonly Reference: string; readonly History: readonly string[] }[];
}

/** An element of the response of `GET /swarm/images/outdated`: whether a service runs the image of its tag. */
export interface CheckedImage {
  readonly Service: string;
  /** The name and tag of the service's image. */
  readonly Image: string;
  /** The service's digest, and the digest that the tag points to now. */
  readonly Digest?: string | undefined;
  readonly TagDigest?: string;
  readonly Status: 'current' | 'outdated' | 'unchecked';
  /** Why the service was not checked. `HasFailed` is set if the reason is a look-up that has failed. */
  readonly Reason?: string;
  readonly HasFailed?: boolean;
  /** Whether the registry was asked with a login, which the update then needs too. */
  readonly NeedsLogin?: boolean;
  /** What updates the service, or lets it be checked. */
  readonly Remedy?: Remedy | undefined;
}
