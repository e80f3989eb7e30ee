/** Reads the names of images and of their registries as Docker does. Pure. */

/** Docker Hub's address, as `docker login` uses it. */
export const dockerHub = 'https://index.docker.io/v1/';
const hostsOfDockerHub = ['docker.io', 'index.docker.io'];

export function isImageId(image: string): boolean {
  return /^(sha256:)?[0-9a-f]{64}$/.test(image);
}

/** Returns the first path segment of an image name if that segment looks like a registry host. */
function hostOf(image: string): string | undefined {
  const [first = '', ...rest] = image.split('/');
  return rest.length > 0 && (/[.:]/.test(first) || first === 'localhost') ? first : undefined;
}

/** The registry of an image name, as `docker login` names it. */
export function registryOf(image: string): string {
  const host = hostOf(image);
  return host === undefined || hostsOfDockerHub.includes(host) ? dockerHub : host;
}

/** Returns the registry for a key in Docker's `auths`. Older clients and many CI systems use URLs as keys. */
export function registryOfLoginKey(key: string): string {
  const [host = ''] = key.replace(/^https?:\/\//, '').split('/');
  return hostsOfDockerHub.includes(host) ? dockerHub : host;
}

/** Adds base64 padding to a value of X-Registry-Auth. Without padding, engines pull anonymously. */
export function paddedRegistryAuth(value: string): string {
  const missing = (4 - (value.length % 4)) % 4;
  return missing === 3 ? value : `${value}${'='.repeat(missing)}`;
}

/** Expands a short image name as Docker does: `nginx` becomes `docker.io/library/nginx:latest`. */
export function fullImageName(image: string): string {
  const [name = '', digest] = image.split('@');
  const parts = name.split('/');
  const isHosted = hostOf(name) !== undefined;
  const host = isHosted ? parts.shift()! : 'docker.io';
  if (host === 'index.docker.io') return fullImageName(image.replace('index.docker.io/', ''));
  const path = host === 'docker.io' && parts.length === 1 ? ['library', ...parts] : parts;
  const tag = digest !== undefined || path.at(-1)!.includes(':') ? '' : ':latest';
  return `${[host, ...path].join('/')}${tag}${digest === undefined ? '' : `@${digest}`}`;
}

/** Returns the name as the docker CLI stores it: with a tag, and without Docker Hub's default prefixes. */
export function familiarName(image: string): string {
  return fullImageName(image).replace(/^docker\.io\/(library\/(?=[^/]+$))?/, '');
}
