/** Asks the daemon what the cluster or a registry has under the name of an image. */
import { isClusterImage } from '../../proto/images/cluster-images.ts';
import { type ImageSources, lookUpTimeoutMs } from '../../proto/images/resolution.ts';
import type { ApiClient } from './api-client.ts';
import { registryAuthHeaders } from './registry-auth.ts';

export interface RegistryAccess extends ImageSources {
  /** X-Registry-Auth for an image; empty without `--with-registry-auth`. */
  readonly headersOf: (image: string) => Record<string, string>;
}

/** Reads the logins of all `images` first, so that a fault in them ends the command instead of becoming a warning. */
export function registryAccess(
  client: ApiClient,
  withRegistryAuth: boolean,
  images: readonly string[],
  warn: (warning: string) => void,
): RegistryAccess {
  const loginOf = withRegistryAuth ? registryAuthHeaders(process.env, warn) : () => ({});
  const headersOf = (image: string) => (isClusterImage(image) ? {} : loginOf(image));
  for (const image of images) headersOf(image);
  return {
    headersOf,
    lookUp: (path, image) => client.getWithin(lookUpTimeoutMs, path, headersOf(image)),
    listImages: () => client.get('/swarm/images'),
  };
}
