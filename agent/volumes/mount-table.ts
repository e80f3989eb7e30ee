/** Reads the host's mounted file systems. Reading this table accesses none of them, so a hung file server doesn't delay it. */
import { readFile } from 'node:fs/promises';
import { isWithin } from '../../proto/syntax/host-directory.ts';

export interface HostMount {
  readonly point: string;
  /** The type of the file system, such as `ext4` or `fuse.sshfs`. */
  readonly type: string;
}

/** Parses /proc/self/mountinfo. */
export function parseMountTable(text: string): HostMount[] {
  const unescaped = (field: string) =>
    field.replace(/\\(\d{3})/g, (_, code) => String.fromCharCode(Number.parseInt(code, 8)));
  return text
    .trim()
    .split('\n')
    .map((line) => {
      const fields = line.split(' ');
      return { point: unescaped(fields[4] ?? ''), type: fields[fields.indexOf('-') + 1] ?? '' };
    });
}

export async function mountTable(): Promise<HostMount[]> {
  return parseMountTable(await readFile('/proc/self/mountinfo', 'utf8'));
}

/** File systems whose data several hosts can mount. An unknown type counts as local, because its task then waits and loses nothing. */
const networkTypes = new Set([
  ...['nfs', 'nfs4', 'cifs', 'smb3', 'afs', 'ceph', 'lustre', 'beegfs', 'gpfs', 'gfs2', 'ocfs2'],
  ...['glusterfs', 'ceph-fuse', 'sshfs', 'mfs', 'moosefs', 'lizardfs', 'seaweedfs', 'juicefs'],
  ...['rclone', 's3fs', 'gcsfuse', 'goofys', 'geesefs'],
]);

/** `path` must contain no symbolic links. A later mount hides the earlier ones at its place and below it. */
export function isOnNetwork(table: readonly HostMount[], path: string): boolean {
  const around = table.filter(({ point }) => isWithin(point, path));
  // The root may be listed after the file systems that were mounted before the host switched to it.
  return isNetworkType(around.findLast(({ point }) => point !== '/')?.type ?? '');
}

export function isNetworkType(type: string): boolean {
  return networkTypes.has(type.replace(/^fuse\./, ''));
}
