/** An image that the cluster keeps, as it is stored. Its blobs are files on the managers, outside the Raft log. */
import type { ImageId } from './ids.ts';
import type { Meta } from './meta.ts';
import type { Labels } from './service-spec.ts';

/** An image's configuration, or one of its layers as an uncompressed tar file. */
export interface ImageBlob {
  /** `sha256:…` */
  Digest: string;
  Size: number;
}

export interface Image extends Meta<ImageId> {
  /** Name: with a tag and without the cluster's host, such as `shop/web:latest`. Labels: the stack's label. */
  Spec: { Name: string; Labels: Labels };
  /** Of its manifest, which follows from `Config` and `Layers`. */
  Digest: string;
  Config: ImageBlob;
  Layers: ImageBlob[];
  Platform: { OS: string; Architecture: string };
  /** The paths that it declares as volumes. */
  Volumes: string[];
  /** The name stands for this image, which is kept for that. Other images are kept while a revision needs them. */
  IsTagged: boolean;
  PushedAt: string;
  /** The user's name; empty for an admin. */
  PushedBy: string;
}
