import assert from 'node:assert/strict';
import { isOnNetwork, parseMountTable } from '../../../agent/volumes/mount-table.ts';

const table = parseMountTable(`
24 1 8:1 / / rw,relatime shared:1 - ext4 /dev/sda1 rw
40 24 0:38 / /mnt/nas rw,relatime shared:20 - autofs systemd-1 rw
41 40 0:45 / /mnt/nas rw,relatime shared:21 master:3 - nfs4 nas:/export rw,vers=4.2
42 41 8:17 / /mnt/nas/scratch rw - xfs /dev/sdb1 rw
43 24 0:46 / /srv/team\\040files rw - cifs //nas/team rw
44 24 0:47 / /srv/gluster rw - fuse.glusterfs h1:/vol rw
45 24 0:48 / /srv/pool rw - fuse.mergerfs disks rw
`);

describe('agent/volumes/mount-table', () => {
  const paths = {
    '/mnt/nas': true,
    '/mnt/nas/app/data': true,
    '/mnt/nas/scratch/app': false,
    '/mnt/nas2': false,
    '/srv/team files/app': true,
    '/srv/gluster': true,
    '/srv/pool/app': false,
    '/srv': false,
  };
  for (const [path, expected] of Object.entries(paths))
    it(`${path} is ${expected ? 'on a network file system' : 'local'}`, () =>
      assert.equal(isOnNetwork(table, path), expected));
});
