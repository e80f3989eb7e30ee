/**
 * Names the host directories that services mount directly. Such a directory is recorded like a volume. The name shows that it is a directory,
 * even when only its snapshots are left. Pure.
 */

/** The service label that holds the service's name in its project. */
export const projectServiceLabel = 'com.docker.compose.service';

export function isOfProject(serviceLabels: Readonly<Record<string, string>>): boolean {
  return projectServiceLabel in serviceLabels;
}

/** The label of a volume that represents a host path. Its value is that path. */
export const hostPathLabel = 'shoal.host-path';

/** Computes an FNV-1a hash. Stored names contain the hash, so the algorithm must not change. */
export function hashOf(text: string): string {
  let hash = 0x811c9dc5;
  for (const byte of new TextEncoder().encode(text)) hash = Math.imul(hash ^ byte, 0x01000193);
  return (hash >>> 0).toString(16).padStart(8, '0');
}

/** Returns the name for a project's bind mount with an absolute path, such as `shop_srv-data.at-5f0e12ab`. A relative path uses its volume's name. */
export function directoryName(stack: string, path: string): string {
  return `${stack}_${nameOfPath(path)}`;
}

/**
 * Returns the name for a bind mount outside of projects, such as `shop_db.srv-data.at-5f0e12ab`. It contains the service, because the
 * services of a stack may use one path on different nodes.
 */
export function serviceDirectoryName(service: string, path: string): string {
  return `${service}.${nameOfPath(path)}`;
}

function nameOfPath(path: string): string {
  const words = path.slice(1).replace(/[^a-zA-Z0-9]+/g, '-');
  return `${words.slice(-40)}.at-${hashOf(path)}`;
}

export function isDirectoryName(name: string): boolean {
  return /\.at-[0-9a-f]{8}$/.test(name);
}

/** Whether `path` is `directory` or below it. */
export function isWithin(directory: string, path: string): boolean {
  return `${path}/`.startsWith(directory.endsWith('/') ? directory : `${directory}/`);
}

/** System paths. Every host has its own version of these paths, so a task that mounts them can run on any node. */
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
