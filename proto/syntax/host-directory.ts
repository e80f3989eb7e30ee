/**
 * Names the directories of hosts that Compose projects use in place. Such a directory is recorded like a volume, and
 * its name says that it is one, also when only its snapshots are left. Pure.
 */

/** The label of a service with its name in the project. */
export const projectServiceLabel = 'com.docker.compose.service';

/** The label of a volume that stands for a path of its host. Its value is that path. */
export const hostPathLabel = 'shoal.host-path';

/** FNV-1a. Stored names contain it, so it must not change. */
export function hashOf(text: string): string {
  let hash = 0x811c9dc5;
  for (const byte of new TextEncoder().encode(text)) hash = Math.imul(hash ^ byte, 0x01000193);
  return (hash >>> 0).toString(16).padStart(8, '0');
}

/** The name for an absolute bind mount, such as `shop_srv-data.at-5f0e12ab`. A relative one has its volume's name. */
export function directoryName(stack: string, path: string): string {
  return `${stack}_${path
    .slice(1)
    .replace(/[^a-zA-Z0-9]+/g, '-')
    .slice(-40)}.at-${hashOf(path)}`;
}

export function isDirectoryName(name: string): boolean {
  return /\.at-[0-9a-f]{8}$/.test(name);
}

/** Whether `path` is `directory` or below it. */
export function isWithin(directory: string, path: string): boolean {
  return `${path}/`.startsWith(directory.endsWith('/') ? directory : `${directory}/`);
}

/** Each host has its own, and a task means that of its node. */
const systemPaths = [
  /^\/(etc|home|mnt|media|tmp|usr|var|var\/log|(var\/)?run)?$/,
  /^\/(dev|proc|sys|boot|bin|sbin|lib|lib64|usr\/(bin|sbin|lib|lib64|include|share\/(zoneinfo|ca-certificates)))(\/|$)/,
  /^\/usr\/src$|^\/etc\/ssl\/certs(\/ca-certificates\.crt)?$|^\/tmp\/\.X11-unix(\/|$)/,
  /^\/etc\/(localtime|timezone|hostname|hosts|resolv\.conf|machine-id|os-release|passwd|group)$/,
  /^\/(var\/)?run\/(containerd|dbus|docker|log|shoal|systemd|udev|user|utmp)(\/|$)/,
  /^\/var\/lib\/(containerd|docker(\/containers|\/volumes)?)$/,
  /^\/var\/log\/(journal|syslog|messages|auth\.log|kern\.log)$/,
  /\.sock(et)?$/,
];

export function isOfSystem(path: string): boolean {
  return systemPaths.some((pattern) => pattern.test(path));
}
