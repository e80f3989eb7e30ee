/** Tests decisions about mounts in situations that are slow to set up. The tests in lab/volumes/compose-mounts use real engines. */

import assert from 'node:assert/strict';
import { nameFor } from '../../../../../cli/compose/project-mounts/sources.ts';
import type { LocalPath } from '../../../../../cli/compose/project-mounts/survey.ts';
import { directoryName } from '../../../../../proto/syntax/host-directory.ts';
import { plain } from '../../../../plain.ts';

import { decide, projectOf, type Situation } from './situation.ts';

const file = { name: '', isDirectory: false, bytes: 5, mode: 0o644, uid: 0, gid: 0 };
const directory = { ...file, isDirectory: true, mode: 0o755 };
const smallDirectory: LocalPath = { Kind: 'directory', files: [directory, { ...file, name: 'a' }] };
const on = (constraint: string) => ({ placement: { constraints: [constraint] } });

describe('mounts of a Compose project: relative paths', () => {
  const app = './data:/data';
  const volume = 'shop_data-d888200a';

  it('gives a path the same valid volume name in every release', () => {
    assert.equal(nameFor('shop', './data'), volume);
    assert.notEqual(nameFor('shop', './a/b'), nameFor('shop', './a-b'));
    for (const stack of ['shop', 's'.repeat(55), 's'.repeat(61)])
      assert.match(nameFor(stack, `../${'ä .'.repeat(40)}`), /^[a-z][\w.-]{1,62}[0-9a-f]$/);
  });

  it('treats ../data as relative, and an absolute path inside the project as absolute', () => {
    assert.equal(decide({ app: '../data:/data' }).mount?.type, 'volume');
    assert.equal(decide({ app: '/app/data:/data' }).mount?.type, 'bind');
  });

  it('refuses a new volume while a node can’t be queried, until the user has assigned the volume', () => {
    for (const situation of [{ down: 'h2' }, { stock: 'h2' }]) {
      assert.match(decide({ app }, situation).refusal, /node h2 is .*assign shop_data-d888200a NODE --empty/);
      assert.equal(decide({ app }, { ...situation, records: { [volume]: 'h1' } }).refusal, '');
    }
  });

  it('refuses a new volume when docker compose has run the project on a node and its directory there is unknown', () => {
    const left = 'h2';
    assert.match(
      decide({ app }, { left }).refusal,
      /on node h2, where docker compose has left volume shop_db/,
    );
    assert.equal(decide({ app }, { left, records: { [volume]: 'h1' } }).refusal, '');
    // The deploy is accepted when another mount's data reveals the directory, or when a deployed service only gets one more mount.
    const paths = { h2: { '/app/db': 'directory' as const } };
    assert.equal(decide({ app: `${app} ./db:/db` }, { left, paths }).refusal, '');
    assert.equal(decide({ app }, { left, deployed: [{ Target: '/other' }] }).refusal, '');
  });

  it('refuses a new volume when the service had its data on a node that was removed', () => {
    assert.match(decide({ app }, { records: { 'slot:shop_app.1': 'gone' } }).refusal, /has left the cluster/);
  });

  it('does not send a local file when the data is on a node that is down', () => {
    const local = { '/app/data': { Kind: 'file', isText: true, files: [file] } } as const;
    const { refusal } = decide({ app }, { local, down: 'h2', copies: { h2: [`${volume}.at-0badcafe`] } });
    assert.match(refusal, /on node h2, which is down/);
  });

  it('suggests an import for each copy when several machines have data', () => {
    const situation = {
      local: { '/app/data': smallDirectory },
      paths: { h2: { '/app/data': 'directory' as const } },
    };
    assert.match(
      decide({ app }, situation).refusal,
      /import \S+ \/app\/data` or `ssh h2 'tar -C \/app\/data/,
    );
  });

  it('finds the data of a bind mount that stack deploy created from another directory', () => {
    const { node, notes } = decide(
      { app },
      { deployed: [{ Source: '/srv/app/data' }], paths: { h2: { '/srv/app/data': 'directory' } } },
    );
    assert.equal(node, 'h2');
    assert.match(notes[0]!, /mounted in place: \/srv\/app\/data/);
  });

  it('refuses to use a directory on another node when the service’s previous directory is gone', () => {
    const deployed = [{ Type: 'volume', Source: `${volume}.at-0badcafe` }, 'h1'] as const;
    const { refusal } = decide({ app }, { deployed, paths: { h2: { '/app/data': 'directory' } } });
    assert.match(
      refusal,
      /on node h2, but that data may be outdated, because the services had their data on node h1/,
    );
  });

  it('does not reuse the previous path’s directory when the project mounts a different path', () => {
    const VolumeOptions = { Labels: { 'shoal.host-path': '/app/data' } };
    const deployed = [{ Type: 'volume', Source: `${volume}.at-0badcafe`, VolumeOptions }, 'h1'] as const;
    const paths = { h1: { '/app/data': 'directory', '/app/next': 'directory' } } as const;
    const { notes, refusal } = decide({ app: './next:/data ./data:/old' }, { deployed, paths });
    assert.equal(refusal, '');
    assert.match(notes.join('\n'), /\.\/next holds data, and is mounted in place: \/app\/next/);
  });

  it('follows the edits of a copied directory, unless this machine lacks it', () => {
    const records = { [volume]: 'h2' };
    const local = { '/app/data': smallDirectory };
    const [copied] = decide({ app: `${app} other:/data/a/b` }, { local, records }).copied;
    assert.deepEqual([copied?.volume, copied?.mountPoints], [volume, ['/a/b']]);
    assert.deepEqual(decide({ app }, { records }).copied, []);
    assert.deepEqual(decide({ app }, { records, local: { '/app/data': { Kind: 'empty' } } }).copied, []);
  });

  it('treats a small directory as data when any service writes to it or to an enclosing directory', () => {
    const local = { '/app/data': smallDirectory, '/app/data/sub': smallDirectory };
    assert.equal(decide({ app: `${app}:ro` }, { local }).app.configs?.length, 1);
    assert.match(decide({ app: `${app}:ro`, other: app }, { local }).refusal, /holds data/);
    assert.match(decide({ app: `${app}:ro`, other: './data/sub:/sub' }, { local }).refusal, /holds data/);
  });

  it('sends the files of a read-only directory that used to be empty, even though an empty volume was created for it', () => {
    const deployed = [{ Type: 'volume', Source: volume, ReadOnly: true }] as const;
    const situation = { local: { '/app/data': smallDirectory }, copies: { h1: [volume] }, deployed };
    assert.equal(decide({ app: `${app}:ro` }, situation).app.configs?.length, 1);
  });

  it('gives a global service a new volume on each node, but refuses a local directory that has data', () => {
    const global = { app: [app, { mode: 'global' }] } satisfies Parameters<typeof decide>[0];
    assert.deepEqual([decide(global).mount?.type, decide(global).node], ['volume', undefined]);
    assert.match(decide(global, { local: { '/app/data': smallDirectory } }).refusal, /one node only/);
  });

  it('refuses to mount a single data file on an engine that would mount the file’s whole directory', () => {
    assert.match(
      decide({ app }, { old: 'h3', paths: { h3: { '/app/data': 'file' } } }).refusal,
      /Engine of node h3/,
    );
  });

  it('lets the image set a directory’s owner only when the local directory belongs to a non-root user', () => {
    const nocopy = (uid: number) =>
      decide({ app }, { local: { '/app/data': { Kind: 'empty', files: [{ ...directory, uid }] } } }).mount
        ?.volume?.nocopy;
    assert.deepEqual([nocopy(0), nocopy(1000)], [true, false]);
  });
});

describe('mounts of a Compose project: absolute paths', () => {
  const app = '/srv/data:/data';
  const data = { '/srv/data': 'directory' } as const;
  const deployed = [{ Source: '/srv/data', BindOptions: { CreateMountpoint: true } }, 'h2'] as const;

  it('leaves system paths, global services and shared paths unchanged', () => {
    const system = '/var/run/docker.sock:/a /etc/localtime:/b /:/c /proc:/d /dev/dri:/e /lib/modules:/f';
    const labels = { 'shoal.volume.sticky': 'false' };
    const services: Parameters<typeof decide>[0] = {
      app: system,
      all: [app, { mode: 'global' }],
      any: [app, { labels }],
    };
    assert.deepEqual(decide(services, { down: 'h1' }).project, projectOf(services, true));
  });

  it('prefers a node with data, then a node with an empty directory, and only then creates the directory', () => {
    const empty = { '/srv/data': 'empty' } as const;
    assert.equal(decide({ app }, { paths: { h1: empty, h3: data } }).node, 'h3');
    const { node, mount } = decide({ app }, { paths: { h1: empty } });
    assert.deepEqual([node, mount?.bind?.create_host_path], ['h1', false]);
  });

  it('needs a constraint when several nodes have data, or a node can’t be queried', () => {
    for (const situation of [{ paths: { h1: data, h2: data } }, { down: 'h3' }, { stock: 'h2' }]) {
      assert.match(decide({ app }, situation).refusal, /node\.hostname==NODE/);
      const { node, refusal } = decide({ app: [app, on('node.hostname==h2')] }, situation);
      assert.deepEqual([node, refusal], ['h2', '']);
    }
  });

  it('refuses to start a service with an empty directory while its data is elsewhere', () => {
    const onManager = { app: [app, on('node.role==manager')] } satisfies Parameters<typeof decide>[0];
    assert.match(decide(onManager, { paths: { h2: data } }).refusal, /holds data on node h2/);
    assert.match(decide(onManager, { deployed, down: 'h2' }).refusal, /can’t be queried/);
    assert.match(decide({ app }, { local: { '/srv/data': smallDirectory } }).refusal, /on this machine/);
    assert.match(decide({ app }, { deployed: [{ Source: '/old' }] }).refusal, /has its data in \/old/);
    assert.match(decide({ app }, { records: { 'slot:shop_app.1': 'h2' } }).refusal, /is missing on node h2/);
    assert.match(decide({ app }, { records: { 'slot:shop_app.1': 'gone' } }).refusal, /has left the cluster/);
  });

  it('keeps the node and the options of a deployed mount when other nodes get the path too', () => {
    const { node, mount } = decide({ app }, { deployed, paths: { h1: data, h2: data } });
    assert.deepEqual([node, mount?.bind?.create_host_path], ['h2', true]);
  });

  it('creates a missing path on the node that has the service’s GPU', () => {
    for (const gpu of ['h1', 'h2', 'h3'])
      for (const device of [{ count: -1 }, { driver: 'cdi', device_ids: ['nvidia.com/gpu=all'] }]) {
        const deploy = { resources: { reservations: { devices: [device] } } };
        assert.match(
          JSON.stringify(decide({ app: ['/srv/models:/data', deploy] }, { gpu })),
          new RegExp(`node.id==${gpu}`),
        );
      }
  });

  it('creates a missing path only on an engine that supports it', () => {
    for (const old of ['h1', 'h2', 'h3']) assert.notEqual(decide({ app }, { old }).node, old);
    assert.match(
      decide({ app: [app, on('node.hostname==h1')] }, { old: 'h1' }).refusal,
      /`mkdir -p \/srv\/data`/,
    );
  });

  it('keeps the home directory of the first deploy', () => {
    const situation = { deployed: [{ Source: '/root/data' }, 'h2'], down: 'h2' } as const;
    assert.equal(decide({ app: '~/data:/data' }, situation).mount?.source, '/root/data');
  });

  it('pins a service with a read-only mount to a node only when other nodes lack the path', () => {
    const reader = { app: `${app}:ro` };
    assert.equal(decide(reader, { paths: { h2: data } }).node, 'h2');
    const paths = { h1: data, h2: data, h3: data };
    assert.equal(decide(reader, { paths }).node, undefined);
    assert.equal(decide(reader, { paths, down: 'h1', deployed: [deployed[0]] }).node, undefined);
  });

  it('creates a path on the node that has the service’s volumes, and refuses a service whose data is on two nodes', () => {
    const services = { app: `${app} db:/db` };
    assert.equal(decide(services, { records: { shop_db: 'h3' } }).node, 'h3');
    const { refusal } = decide(services, { records: { shop_db: 'h3' }, paths: { h1: data } });
    assert.match(refusal, /\/srv\/data \(on h1\) and volume shop_db \(on h3\)/);
  });
});

describe('mounts of a Compose project: named volumes', () => {
  const app = 'db:/data';

  it('lets the scheduler place a volume that has a single writer', () => {
    const { node, notes } = decide({ app }, { copies: { h2: ['shop_db'] } });
    assert.deepEqual(
      [node, notes],
      [undefined, ['volume shop_db exists on node h2, and is reused with its existing data']],
    );
  });

  it('runs readers and replicas on the node that has the volume', () => {
    const copies = { h3: ['shop_db'] };
    assert.equal(decide({ app: `${app}:ro` }, { copies }).node, 'h3');
    assert.equal(decide({ app: [app, { replicas: 3 }] }, { copies }).node, 'h3');
  });

  it('refuses to deploy when several nodes have the volume, or when an unreachable node may have it', () => {
    const copies = { h1: ['shop_db'], h2: ['shop_db'] };
    for (const situation of [{ copies }, { down: 'h2' }, { stock: 'h2' }]) {
      assert.match(decide({ app }, situation).refusal, /shoal volume assign shop_db NODE/);
      assert.equal(decide({ app }, { ...situation, records: { shop_db: 'h1' } }).refusal, '');
    }
  });

  it('recreates a removed volume while a node is down, unless a stock Docker engine may still have the volume', () => {
    const removed = ['shop_db'];
    assert.equal(decide({ app }, { removed, down: 'h2' }).refusal, '');
    assert.match(decide({ app }, { removed, stock: 'h2' }).refusal, /may exist on a node/);
  });

  it('refuses to start replicas on a new volume after their node was removed', () => {
    const { refusal } = decide({ app: [app, { replicas: 2 }] }, { records: { 'slot:shop_app.1': 'gone' } });
    assert.match(refusal, /had its data on node gone/);
  });
});

describe('mounts of a Compose project: a directory that has a volume record', () => {
  const name = directoryName('shop', '/srv/data');
  const moved = {
    paths: { h1: { '/srv/data': 'directory' }, h2: { '/srv/data': 'directory' } },
    records: { [name]: 'h2', 'slot:shop_app.1': 'h1' },
  } as const;

  it('uses the recorded node, even when the path, the pin and the deployed constraint all point to the previous node', () => {
    for (const deployed of [{}, { deployed: [{ Source: '/srv/data' }, 'h1'] } as const]) {
      const { node, refusal } = decide({ app: '/srv/data:/data' }, { ...moved, ...deployed });
      assert.deepEqual([node, refusal], ['h2', '']);
    }
  });

  it('suggests a restore when a relative path is missing on its node, or the node was removed', () => {
    const inPlace = 'shop_data-d888200a.at-0badcafe';
    const refusal = (node: string) =>
      decide({ app: './data:/data' }, { records: { [inPlace]: node } }).refusal;
    assert.match(
      refusal('h2'),
      /is missing there.*restore \S+0badcafe --node h2 --force.*0badcafe h2 --empty/,
    );
    assert.match(refusal('gone'), /has left the cluster.*restore \S+0badcafe --node NODE --force/);
  });

  it('does not offer the leftover directory of a move as a replacement for the recorded directory', () => {
    const records = { 'shop_data-d888200a.at-0badcafe': 'h2' };
    const left: Situation[] = [
      { local: { '/app/data': { Kind: 'directory' } } },
      { paths: { h1: { '/app/data': 'directory' } } },
    ];
    for (const situation of left) {
      const refusal = (more: Situation) =>
        decide({ app: './data:/data' }, { records, ...situation, ...more }).refusal;
      assert.match(refusal({}), /on node h2, and is missing there.*inspect --pretty \S+0badcafe/);
      assert.match(refusal({ down: 'h2' }), /on node h2, which is down. Try again.*inspect --pretty/);
      assert.doesNotMatch(refusal({}) + refusal({ down: 'h2' }), /volume import/);
    }
  });

  it('requires a mounted file to be on the same node as the service’s directory', () => {
    const app = '/srv/data:/data /srv/app.db:/app.db';
    const both = { '/srv/data': 'directory', '/srv/app.db': 'file' } as const;
    const records = { [name]: 'h2' };
    assert.equal(decide({ app }, { records, paths: { h1: both, h2: both } }).node, 'h2');
    assert.match(decide({ app }, { records, paths: moved.paths }).refusal, /app.db is missing on node h2/);
  });

  it('refuses to create a new path when a stopped project no longer mounts one of its recorded directories', () => {
    const situation = { records: { [name]: 'h2' }, strays: [name] };
    const app = '/srv/next:/data';
    assert.match(decide({ app }, situation).refusal, /no longer mounts.* on node h2.*`mkdir -p \/srv\/next`/);
    assert.equal(decide({ app }, { ...situation, paths: { h2: { '/srv/next': 'empty' } } }).node, 'h2');
  });

  it('suggests commands when a constraint requires another node', () => {
    const { refusal } = decide({ app: ['/srv/data:/data', on('node.hostname==h1')] }, moved);
    assert.match(
      refusal,
      new RegExp(`had its data on node h2.*volume assign ${name} h1.*volume move ${name} h1`),
    );
  });
});

describe('imports of mounted directories', () => {
  const local = { '/app/data': { Kind: 'directory' } } as const;
  const nodesOf = (mounts: string, situation: Situation = {}) =>
    decide({ app: mounts }, { local, mayImport: true, ...situation }).imports.map(({ host }) => host.name);

  it('go to the node that has the service’s other data', () => {
    for (const node of ['h1', 'h2', 'h3'])
      assert.deepEqual(nodesOf('./data:/data db:/db', { records: { shop_db: node } }), [node]);
  });

  it('are not offered if a node has data too', () => {
    const paths = { h2: { '/app/data': 'directory' } } as const;
    const { imports, refusal } = decide({ app: './data:/data' }, { local, paths, mayImport: true });
    assert.deepEqual(imports, []);
    assert.match(refusal, /holds data on this machine and in/);
    assert.doesNotMatch(refusal, /--import-mounts/);
  });
});

describe('a mounted file without :ro', () => {
  function sent(mode: number, situation: Situation = {}) {
    const local = { '/app/a.ini': { Kind: 'file', isText: true, files: [{ ...file, mode }] } } as const;
    const { app, notes, mount, copied } = decide({ app: './a.ini:/a.ini' }, { local, ...situation });
    return { mount, copied, label: app.deploy?.labels?.['shoal.files.writable'], note: notes.join() };
  }

  it('is writable, except on stock engines', () => {
    const { label, note } = sent(0o644, { stock: 'h2' });
    assert.equal(label, '/a.ini');
    assert.match(note, /becomes a volume.*read-only on node h2/);
  });

  it('is mounted from its volume once a container has written to it, if the engine can', () => {
    const name = `${nameFor('shop', './a.ini')}.written`;
    for (const situation of [{ records: { [name]: 'h2' } }, { copies: { h2: [name] } }]) {
      const { mount, label, copied } = sent(0o644, situation);
      assert.deepEqual([mount?.volume?.subpath, label, copied[0]?.volume], ['file', undefined, name]);
      const old = sent(0o644, { ...situation, old: 'h2' });
      assert.deepEqual([old.mount, old.label, old.copied[0]?.volume], [undefined, '/a.ini', name]);
    }
  });

  it('is writable for the service’s user after the advised import of a private file', () => {
    assert.match(sent(0o600, { user: '1000:100' }).note, /tar --owner 1000 --group 100 -C/);
    assert.match(sent(0o600, { user: '1000', isMac: true }).note, /tar --uid 1000 --gid 1000 -C/);
  });

  it('is imported on the node of the service’s other volumes', () => {
    const text = { Kind: 'file', isText: true, files: [{ ...file, mode: 0o600 }] } as const;
    const local = { '/app/a.ini': text, '/app/html': smallDirectory };
    const importing = decide(
      { app: ['./a.ini:/a.ini ./html:/html', on('node.hostname==h2')] },
      { local, mayImport: true },
    );
    assert.match(importing.notes.join(), /volume import --node h2 shop_a.ini/);
    assert.match(decide({ app: './a.ini:/a.ini db:/db' }, { local }).notes.join(), /--node NODE .*NODE is/);
  });

  it('stays read-only if it is private', () => {
    const { label, note } = sent(0o600);
    assert.equal(label, undefined);
    assert.match(note, /writing fails.*volume import/);
  });
});

describe('a missing directory on a Mac', () => {
  it('takes its owner from the image, and gets a remedy for other images', () => {
    const { mount, notes } = decide({ app: './data:/data' }, { isMac: true });
    assert.equal(mount?.volume?.nocopy, false);
    assert.match(plain(notes.join()), /mkdir -p \/app\/data && shoal volume import --force --owner UID:GID/);
    assert.equal(decide({ app: './data:/data' }).mount?.volume?.nocopy, true);
  });
});
