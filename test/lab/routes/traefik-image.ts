/** Builds an image with Traefik from conda-forge. As in the official image, a container's command consists of Traefik's flags. */
import { condaPrograms } from '../../conda-programs.ts';
import type { LabHost } from '../lab.ts';

export async function loadTraefikImage(hosts: readonly LabHost[], name: string): Promise<void> {
  // Traefik loads no library, but still needs the dynamic loader to start.
  const files = 'tar -ch -C "$0" traefik -C / $(cd /; ls lib*/ld-linux-*)';
  const script = `${files} | docker import --change 'ENTRYPOINT ["/traefik"]' - "$1"`;
  await Promise.all(hosts.map((host) => host.exec('sh', '-c', script, condaPrograms, name)));
}
