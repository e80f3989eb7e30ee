/** The keys of Compose that a cluster refuses, each with its alternative. cli/compose/README.md lists them. */
import { refusedServiceKeys } from '../schema.ts';
import type { Path } from '../yaml/yaml-tree.ts';

export function unsupported(alternative: string): string {
  return `is not supported in a cluster: ${alternative}`;
}

export const refusedKeys: Readonly<Record<string, string>> = {
  cgroup_parent: "remove it, and set cgroup-parent in the engines' daemon.json",
  cpu_rt_period: 'remove it, and set cpus',
  cpu_rt_runtime: 'remove it, and set cpus',
  external_links: 'put both services on an external network, and set aliases there',
  models: 'run the model as a service',
  pre_start:
    'make each step a service, and wait for it in depends_on with condition: service_completed_successfully',
  provider: 'run the program as a service with an image',
  use_api_socket: 'mount /var/run/docker.sock, and pass the credentials as a secret',
  userns_mode:
    'remove it, and place the service on nodes whose engines have the userns-remap setting that it needs',
};

export const refusedMountTypes: Readonly<Record<string, string>> = {
  cluster: 'use type: volume, and the label shoal.volume.copies for a second copy',
  image: "copy the files into the service's image with COPY --from, or into a volume with a job",
  npipe: 'named pipes are for Windows; mount a socket with type: bind',
};

/** Keys below a service's or a network's own keys. */
const refusedNestedKeys: Readonly<Record<string, string>> = {
  aux_addresses: 'remove it, and keep addresses free with ip_range',
  options: 'remove it, and set the variables of the GPU driver under environment',
};

/** Explains a key that the stack compiler doesn't know. Compose has accepted the key, so it is no typing error. */
export function unknownProjectKey(path: Path, key: string): string {
  const isOfService = path[0] === 'services' && path.length === 2;
  const alternatives = isOfService ? refusedServiceKeys : refusedNestedKeys;
  return Object.hasOwn(alternatives, key)
    ? unsupported(alternatives[key]!)
    : "this release of Shoal doesn't know this key of Compose: remove it, or keep the service under docker compose";
}
