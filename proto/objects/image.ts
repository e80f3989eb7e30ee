/** An image that the cluster keeps, as it is stored. Its blobs are files on the managers, outside the Raft log. */
import type { ImageId } from './ids.ts';
import type { Meta } from './meta.ts';
import type { Labels } from './service-spec.ts';

/** An image's configuration, or one of its layers as an uncompressed tar file. */
export interface ImageBlob {
  /** The blob's digest, as `sha256:…`. */
  Digest: string;
  Size: number;
}

export interface Image extends Meta<ImageId> {
  /** `Name` includes a tag but not the cluster's host, such as `shop/web:latest`. `Labels` has the stack's label. */
  Spec: { Name: string; Labels: Labels };
  /** The digest of the image's manifest, which is derived from `Config` and `Layers`. */
  Digest: string;
  Config: ImageBlob;
  Layers: ImageBlob[];
  Platform: { OS: string; Architecture: string };
  /** The paths that the image declares as volumes. */
  Volumes: string[];
  /** Whether the name refers to this image. A tagged image is always kept. An untagged image is kept while a revision needs it. */
  IsTagged: boolean;
  PushedAt: string;
  /** The name of the user who pushed the image. Empty for an admin. */
  PushedBy: string;
}

/** The result of the leader's last daily check of the services' tags. Times are in ms since the epoch. */
export interface ImageCheck {
  At: number;
  Moved: MovedTag[];
  /** The tags whose look-up has failed. */
  Failed: string[];
}

/** A tag that has pointed to `Digest` since the check at `Since`, while services had the `OldDigests`. */
export interface MovedTag {
  Tag: string;
  Digest: string;
  OldDigests: string[];
  NeedsLogin: boolean;
  Since: number;
}
