import assert from 'node:assert/strict';
import { describeFullDisk, lacksRoom } from '../../../agent/engine/disk-fullness.ts';
import { findEngineDirectories } from '../../../agent/engine/docker/docker-host.ts';

describe('agent: usage of the engine’s disk', () => {
  it('is reported when it reaches a threshold, and the report is cleared only when usage falls well below the threshold', () => {
    let said: string | undefined;
    const steps = [50, 85, 86, 84, 82, 91, 89, 96, 94, 92, 40].map((used) => {
      said = describeFullDisk([{ path: '/d', usedShare: used / 100 }], said);
      return Number(/(\d+) %/.exec(said ?? '')?.[1] ?? 0);
    });
    assert.deepEqual(steps, [0, 0, 85, 85, 0, 90, 90, 95, 95, 90, 0]);
    assert.equal(describeFullDisk([], said), undefined);
  });

  it('is reported for the fullest directory, and takes inodes into account', () => {
    const root = { path: '/docker', usedShare: 0.86 };
    const images = { path: '/containerd', usedShare: 0.1, usedInodeShare: 0.97 };
    assert.equal(
      describeFullDisk([root, images], undefined),
      'the disk of /containerd has used more than 95 % of its inodes',
    );
    assert.equal(
      describeFullDisk([root, { ...images, usedInodeShare: 0.87 }], undefined),
      'the disk of /docker is more than 85 % full',
    );
  });
});

describe('agent: the directory of an engine’s images', () => {
  const store = { DriverStatus: [['driver-type', 'io.containerd.snapshotter.v1']] };
  const system = { ...store, Containerd: { Address: '/run/containerd/containerd.sock' } };
  const config = '/etc/containerd/config.toml';
  const table: [what: string, info: object, files: Record<string, string>, images: string][] = [
    [
      'the classic store',
      { DriverStatus: [['Supports d_type', 'true']] },
      { [config]: 'root = "/c"' },
      '/docker',
    ],
    ['the system’s containerd', system, { [config]: "version = 2\nroot = '/c' # moved" }, '/c'],
    [
      'default settings',
      system,
      { [config]: '#root = "/a"\n[plugins.x]\n  root = "/b"' },
      '/var/lib/containerd',
    ],
    ['no settings', system, {}, '/var/lib/containerd'],
    [
      'the engine’s own containerd',
      store,
      { [config]: 'root = "/c"', '/run/docker/containerd/containerd.toml': 'root = "/own"' },
      '/own',
    ],
  ];
  for (const [what, info, files, images] of table) {
    it(`is ${images} with ${what}`, async () => {
      const found = await findEngineDirectories(
        { DockerRootDir: '/docker', ...info },
        async (path) => files[path],
      );
      assert.deepEqual(found, { root: '/docker', images });
    });
  }
});

describe('a disk without room for containers', () => {
  it('lacks space or inodes, until it has twice the least amount', () => {
    let isFull = false;
    const verdicts = [20, 15, 20, 33].map((mebibytes) => {
      isFull = lacksRoom([{ freeBytes: mebibytes * 2 ** 20, freeInodes: Infinity }], isFull);
      return isFull;
    });
    assert.deepEqual(verdicts, [false, true, true, false]);
    assert.ok(lacksRoom([{ freeBytes: 2 ** 30, freeInodes: 3 }], false));
  });
});
