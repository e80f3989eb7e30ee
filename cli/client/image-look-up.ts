/** Asks the daemon which image a name refers to, in the cluster or in a registry. */

import type { ListedImage } from '../../proto/api/images.ts';
import { isClusterImage } from '../../proto/images/cluster-images.ts';
import { type ImageSources, lookUpTimeoutMs } from '../../proto/images/resolution.ts';
import { ignoring } from '../../proto/runtime/errors.ts';
import type { ApiClient } from './api-client.ts';
import { registryAuthHeaders } from './registry-auth.ts';
import { waitingFor } from './waiting-line.ts';

export interface RegistryAccess extends ImageSources {
  /** Returns the X-Registry-Auth header for an image, or no header without `--with-registry-auth`. */
  readonly headersOf: (image: string) => Record<string, string>;
}

/** Reads the logins for all `images` in advance, so that an invalid login fails the command instead of becoming a warning. */
export function registryAccess(
  client: ApiClient,
  { withRegistryAuth }: { readonly withRegistryAuth?: boolean },
  images: readonly string[],
  warn: (warning: string) => void,
): RegistryAccess {
  const loginOf = withRegistryAuth ? registryAuthHeaders(process.env, warn) : () => ({});
  const headersOf = (image: string) => (isClusterImage(image) ? {} : loginOf(image));
  for (const image of images) headersOf(image);
  return {
    headersOf,
    lookUp: (path, image) =>
      waitingFor(`the registry of ${image}`, client.getWithin(lookUpTimeoutMs, path, headersOf(image))),
    // Docker's daemon stores no images for the cluster.
    listImages: async () =>
      (await client.get<ListedImage[]>('/swarm/images').catch(ignoring('not-supported'))) ?? [],
  };
}
