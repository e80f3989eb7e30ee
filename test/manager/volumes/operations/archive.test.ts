import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  statSync,
  symlinkSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import type { Socket } from 'node:net';
import { join } from 'node:path';
import { PassThrough, Readable } from 'node:stream';
import type { Mirrors } from '../../../../agent/volumes/mirrors/mirrors.ts';
import { copyOn } from '../../../../manager/model/volumes/copies.ts';
import { lastUseOfCopy } from '../../../../manager/model/volumes/records.ts';
import { digestOfEntries, listEntries } from '../../../../proto/volumes/content-digest.ts';
import { bytesPerInode } from '../../../../proto/volumes/mirror-requests.ts';
import type { ImportOperation } from '../../../../proto/volumes/operations.ts';
import { waitFor } from '../../../agent/wait.ts';
import { TransferCluster } from './transfer-cluster.ts';

describe('importing and exporting a volume', () => {
  let cluster: TransferCluster;
  let local: string;

  beforeEach(async () => {
    cluster = await TransferCluster.start();
    local = join(cluster.folder, 'local');
    mkdirSync(local, { mode: 0o750 });
    writeFileSync(join(local, 'first'), 'x'.repeat(512));
    writeFileSync(join(local, 'second'), 'y'.repeat(300_000));
  });

  afterEach(() => cluster.close());

  const tar = (...args: string[]) =>
    execFileSync('tar', ['-cf', '-', '-C', local, ...args], { stdio: 'pipe' });
  const upload = (body: Buffer | Readable, name = 'data') =>
    cluster.client.post(
      `/swarm/volumes/${name}/import`,
      body instanceof Readable ? body : Readable.from([body]),
      { force: 'true' },
    );

  it('an import tells the leader how much room its data needs, also for many empty files', async () => {
    for (let at = 0; at < 100; at += 1) writeFileSync(join(local, `empty${at}`), '');
    const sizes = new Set<number | undefined>();
    cluster.world.store.onCommit(() => {
      for (const { Operation } of cluster.world.store.list('volume'))
        if (Operation) sizes.add((Operation as ImportOperation).DataBytes);
    });
    await cluster.shoal('volume', 'import', '--force', 'data', local);
    assert.deepEqual([...sizes], [103 * bytesPerInode]);
  });

  it('the edits of a mounted directory don’t replace what a task writes as it is stopped', async () => {
    const { source, client } = cluster;
    cluster.onRequest = async (_node, kind) => {
      if (kind !== 'create-staging') return;
      const Digest = await digestOfEntries(await listEntries(source.engine.path('data')));
      await client.post('/swarm/volumes/data/sent', { Version: { Digest } });
    };
    const query = { force: 'true', 'if-unwritten': '[]' };
    await client.post('/swarm/volumes/data/import', Readable.from([tar('.')]), query).catch(() => {});
    assert.match((await cluster.ended()) ?? '', /a container has written to it meanwhile/);
    await cluster.isCompleteOn(source);
  });

  it('an import that fills a replicated volume names the headroom instead of the disk', async function () {
    if (process.getuid?.() !== 0) return this.skip();
    await cluster.close();
    cluster = await TransferCluster.start({ smallDisk: true });
    cluster.target.start({ has: () => false, list: () => [], statusOf: () => ({}) } as unknown as Mirrors);
    const large = join(cluster.folder, 'large');
    mkdirSync(large);
    writeFileSync(join(large, 'dump'), Buffer.alloc(40 * 2 ** 20, 1));
    const { stderr } = await cluster.shoal('volume', 'import', '--force', '--node', 'n2', 'data', large);
    assert.match(stderr, /faster than the replicated volume grew.*shoal.volume.headroom/);
  });

  it('an import replaces existing data only with --force, and keeps the former data', async () => {
    assert.match(
      (await cluster.shoal('volume', 'import', 'data', local)).stderr,
      /volume data exists. Add --force/,
    );
    const { stdout, stderr } = await cluster.shoal(
      'volume',
      'import',
      '--force',
      '--node',
      'n2',
      'data',
      local,
    );
    assert.equal(stdout, 'Volume data has the imported data on node n2.\n', stderr);
    await cluster.runsOn(cluster.target);
    assert.equal(readFileSync(cluster.target.engine.path('data', 'first'), 'utf8'), 'x'.repeat(512));
    assert.equal(statSync(cluster.target.engine.path('data')).mode & 0o777, 0o750);
    assert.deepEqual(cluster.source.engine.files(cluster.oldCopies(cluster.source)[0]!), ['log', 'payload']);
    await cluster.report(cluster.source);
    const old = copyOn(
      cluster.world.store.get('node', cluster.source.id),
      cluster.oldCopies(cluster.source)[0]!,
    );
    assert.equal(lastUseOfCopy(cluster.volume, old?.FormerMarker)?.isReplaced, true);
  });

  it('an import is refused on a node that can’t run the volume’s running service', async () => {
    cluster.world.force('db', { Placement: { Constraints: ['node.hostname!=n2'] } });
    await cluster.runsOn(cluster.source);
    const { stderr } = await cluster.shoal('volume', 'import', '--force', '--node', 'n2', 'data', local);
    assert.match(stderr, /node n2 can't run service db: .*Choose another node/);
    await cluster.isCompleteOn(cluster.source);
  });

  it('a new volume is recorded only when its import succeeds', async () => {
    await assert.rejects(
      upload(Buffer.from('no archive'.repeat(100)), 'fresh'),
      /does not look like a tar archive/,
    );
    await waitFor(() => !cluster.world.volume('fresh'), 20_000);
    await upload(tar('.'), 'fresh');
    await waitFor(() => cluster.world.volume('fresh')?.Seen === 'marker', 20_000);
    assert.deepEqual(cluster.nodes[2]!.engine.files('fresh'), ['first', 'second']);
  });

  for (const [where, length] of [
    ['before its first byte', 0],
    ['between two files', 1024],
    ['within a file', 100_000],
  ] as const) {
    it(`an import changes nothing when the archive ends ${where}`, async () => {
      const [task] = cluster.world.running('db');
      await assert.rejects(
        upload(tar('first', 'second').subarray(0, length)),
        /incomplete|does not look like a tar/,
      );
      await cluster.isCompleteOn(cluster.source);
      assert.deepEqual(cluster.world.running('db'), [task]);
    });
  }

  it('an import changes nothing when the client aborts after sending a well-formed archive', async () => {
    const body = new PassThrough();
    const { engine } = cluster.source;
    const hasSecond = () => engine.names().some((name) => existsSync(engine.path(name, 'second')));
    body.write(tar('.'));
    const breakOff = waitFor(hasSecond, 20_000).then(() => body.destroy(new Error('tar failed')));
    await Promise.all([breakOff, assert.rejects(upload(body), /tar failed/)]);
    assert.ok(await cluster.ended());
    await cluster.isCompleteOn(cluster.source);
  });

  it('an import changes nothing when the leader changes during the upload', async () => {
    const body = new PassThrough();
    cluster.onConnection = (socket) => socket.once('pipe', () => cluster.newLeader());
    body.write(tar('.').subarray(0, 2048));
    await assert.rejects(upload(body), /interrupted/);
    await cluster.isCompleteOn(cluster.source);
  });

  it('an import writes nothing outside the volume, whatever paths the archive has', async () => {
    const outside = join(cluster.folder, 'outside');
    mkdirSync(outside);
    symlinkSync(outside, join(local, 'link'));
    for (const path of ['../../../outside/first', 'link/first']) {
      await assert.rejects(upload(tar('-P', `--transform=s,^first,${path},`, 'link', 'first')), /tar failed/);
    }
    await upload(tar('-P', `--transform=s,^,${outside}/,`, 'first'));
    assert.equal(await cluster.ended(), undefined);
    assert.deepEqual(
      [readdirSync(outside), existsSync(cluster.source.engine.path('data', outside, 'first'))],
      [[], true],
    );
  });

  it('an import to an engine with userns-remap is refused when a file’s owner is not mapped into the containers', async () => {
    cluster.source.engine.remappedRoot = { uid: 231072, gid: 231072 };
    await assert.rejects(upload(tar('.')), /userns-remap.*Add 231072 to the owners/);
  });

  it('an import reports a truncated gzip file, and an export refuses unsupported archive types', async () => {
    const file = join(cluster.folder, 'cut.tgz');
    await cluster.shoal('volume', 'export', '--live', 'data', file);
    truncateSync(file, statSync(file).size >> 1);
    const { status, stderr } = await cluster.shoal('volume', 'import', '--force', '--quiet', 'data', file);
    assert.deepEqual([status, stderr.trim().split('\n').length], [1, 1], stderr);
    assert.match(stderr, /can't read .*cut\.tgz: unexpected end of file/);
    await cluster.isCompleteOn(cluster.source);
    const zip = await cluster.shoal('volume', 'export', '--live', 'data', join(cluster.folder, 'data.zip'));
    assert.match(zip.stderr, /data\.zip: only \.tar, \.tar\.gz and \.tgz can be written/);
  });

  it('an export needs --stop or --live while a task writes to the volume', async () => {
    const [file, directory] = [join(cluster.folder, 'data.tgz'), join(cluster.folder, 'copy')];
    assert.match(
      (await cluster.shoal('volume', 'export', 'data', file)).stderr,
      /a task writes to volume data/,
    );
    assert.equal(existsSync(file), false);
    const running: number[] = [];
    cluster.onRequest = () => running.push(cluster.source.engine.containers('data').length);
    await cluster.shoal('volume', 'export', '--stop', 'data', file);
    await cluster.isCompleteOn(cluster.source);
    await cluster.shoal('volume', 'export', '--live', 'data', directory);
    assert.deepEqual(running, [0, 1]);
    const payload = readFileSync(cluster.source.engine.path('data', 'payload'));
    assert.ok(execFileSync('tar', ['-xzOf', file, './payload'], { maxBuffer: 2 ** 22 }).equals(payload));
    assert.ok(readFileSync(join(directory, 'payload')).equals(payload));
  });

  it('both commands stream over ssh, and a refusal is shown even when it arrives before the upload ends', async () => {
    const file = join(cluster.folder, 'data.tar');
    writeFileSync(cluster.source.engine.path('data', 'large'), Buffer.alloc(8 * 2 ** 20, 1));
    await cluster.shoalOverSsh('volume', 'export', '--stop', 'data', file);
    assert.match((await cluster.shoalOverSsh('volume', 'import', 'data', file)).stderr, /Add --force/);
    const { status, stderr } = await cluster.shoalOverSsh('volume', 'import', 'copy', file);
    assert.equal(status, 0, stderr);
    assert.equal(statSync(cluster.nodes[2]!.engine.path('copy', 'large')).size, 8 * 2 ** 20);
  });

  it('an interrupted export leaves no file', async () => {
    const file = join(cluster.folder, 'data.tar');
    // The node may reconnect for the new leader. That second connection gets no data.
    const sockets: Socket[] = [];
    cluster.onConnection = (socket) => void sockets.push(socket);
    writeFileSync(cluster.source.engine.path('data', 'large'), Buffer.alloc(100 * 2 ** 20, 1));
    const [{ stderr }] = await Promise.all([
      cluster.shoal('volume', 'export', '--stop', 'data', file),
      waitFor(() => sockets.some(({ bytesRead }) => bytesRead > 100_000), 20_000).then(() =>
        cluster.newLeader(),
      ),
    ]);
    assert.match(stderr, /export of volume data failed: .*interrupted/);
    assert.deepEqual(
      readdirSync(cluster.folder).filter((name) => name.startsWith('data')),
      [],
    );
    await cluster.isCompleteOn(cluster.source);
  });

  it('stopped tasks start again when the client disconnects during an export', async () => {
    writeFileSync(cluster.source.engine.path('data', 'large'), Buffer.alloc(30 * 2 ** 20, 1));
    const response = await cluster.client.open('POST', '/swarm/volumes/data/export', { stop: 'true' });
    response.destroy();
    assert.ok(await cluster.ended());
    await cluster.isCompleteOn(cluster.source);
  });
});
