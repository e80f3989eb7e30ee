/** Reads the names of images and of their registries as Docker does. Pure. */

/** Docker Hub's address, as `docker login` uses it. */
export const dockerHub = 'https://index.docker.io/v1/';
const hostsOfDockerHub = ['docker.io', 'index.docker.io'];

export function isImageId(image: string): boolean {
  return /^(sha256:)?[0-9a-f]{64}$/.test(image);
}

/** The first part of an image's name if that looks like a host. */
function hostOf(image: string): string | undefined {
  const [first = '', ...rest] = image.split('/');
  return rest.length > 0 && (/[.:]/.test(first) || first === 'localhost') ? first : undefined;
}

/** The registry of an image name, as `docker login` names it. */
export function registryOf(image: string): string {
  const host = hostOf(image);
  return host === undefined || hostsOfDockerHub.includes(host) ? dockerHub : host;
}

/** The registry that a key of Docker's `auths` stands for. Older clients and many CI systems write URLs there. */
export function registryOfLoginKey(key: string): string {
  const [host = ''] = key.replace(/^https?:\/\//, '').split('/');
  return hostsOfDockerHub.includes(host) ? dockerHub : host;
}

/**
 * A value of X-Registry-Auth with the padding of base64. Engines pull anonymously when it is missing, and services that
 * were created with `shoal` 0.2.0 or earlier have stored their credentials without it.
 */
export function paddedRegistryAuth(value: string): string {
  const missing = (4 - (value.length % 4)) % 4;
  return missing === 3 ? value : `${value}${'='.repeat(missing)}`;
}

/** An image's name with all that Docker adds to a short one: `nginx` is `docker.io/library/nginx:latest`. */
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

/** As the docker CLI stores it: with a tag, and without what Docker Hub's short names leave out. */
export function familiarName(image: string): string {
  return fullImageName(image).replace(/^docker\.io\/(library\/(?=[^/]+$))?/, '');
}
