/** The manifest of an image that the cluster keeps. Pure. Its bytes must never change, because specs name their digest. */
import type { Image, ImageBlob } from '../objects/image.ts';
import { plainShoal, shoal } from '../syntax/recommended-commands.ts';

export const manifestType = 'application/vnd.oci.image.manifest.v1+json';

export type ImageContent = Pick<Image, 'Config' | 'Layers'>;

export function formatManifest({ Config, Layers }: ImageContent): string {
  const descriptor = (mediaType: string, { Digest, Size }: ImageBlob) => ({
    mediaType,
    digest: Digest,
    size: Size,
  });
  return JSON.stringify({
    schemaVersion: 2,
    mediaType: manifestType,
    config: descriptor('application/vnd.oci.image.config.v1+json', Config),
    layers: Layers.map((layer) => descriptor('application/vnd.oci.image.layer.v1.tar', layer)),
  });
}

/** Returns the image's blobs without duplicates. An image may have the same layer twice. */
export function blobsOf({ Config, Layers }: ImageContent): ImageBlob[] {
  return [...new Map([Config, ...Layers].map((blob) => [blob.Digest, blob])).values()];
}

/** Returns the remedy for an image whose blobs no manager has. */
export function pushAgain(name: string): string {
  return `run \`${shoal} compose up --build\` in the image's project, or \`${plainShoal} image push ${name}\` on a machine that has the image`;
}
