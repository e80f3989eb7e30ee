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

export interface MissingBlobsRequest {
  readonly Digests: readonly string[];
}

export interface MissingBlobs {
  readonly Missing: readonly string[];
}

export interface ImagePush {
  /** As the user's engine names it. */
  readonly Name: string;
  /** The stack that the image belongs to. A user who is limited to one stack may leave it out. */
  readonly Stack?: string;
  /** The digest of the image's configuration, which lists the layers. */
  readonly Config: string;
  /** True: kept until it is removed or its name gets another image. False: kept while a revision needs it. */
  readonly IsTagged: boolean;
}

export interface ListedImage {
  /** With a tag, such as `shop/web:latest`. */
  readonly Name: string;
  readonly Digest: string;
  /** What a service's spec names: `shoal.internal/NAME@DIGEST`. */
  readonly Reference: string;
  readonly Stack?: string;
  readonly Platform: { readonly OS: string; readonly Architecture: string };
  /** The paths that it declares as volumes. */
  readonly Volumes: readonly string[];
  /** Of all its blobs, uncompressed. */
  readonly Size: number;
  readonly PushedAt: string;
  readonly IsTagged: boolean;
  /**
   * Whether the caller's deploys use it for its plain name, in place of a registry's image. That is so for a tagged image
   * that the caller or an admin has pushed.
   */
  readonly IsDefault: boolean;
  /** The names of the services that run it, and of the others that have it in their history. */
  readonly Services: readonly string[];
  readonly History: readonly string[];
  /** Only with `?copies=true`: how many managers have all its blobs, how many lack some, and how many did not answer. */
  readonly Copies?: { readonly Complete: number; readonly Incomplete: number; readonly Unknown: number };
}

/** A name whose image a service runs is refused. Images in a service's history only lose their tag. */
export interface ImageRemoval {
  /** References. */
  readonly Removed: readonly string[];
  readonly Kept: readonly { readonly Reference: string; readonly History: readonly string[] }[];
}
