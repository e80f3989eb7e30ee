/** Tests checks and repairs with an S3 server that refuses downloads, as providers do at a daily cap. */
import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import fs from 'node:fs';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import type { RepositoryAccess } from '../../../proto/backup/backup-secret.ts';
import type { Restic } from '../../../proto/backup/restic.ts';
import { checkAndPrune } from '../../../proto/backup/upkeep.ts';
import { describeReleases, facts } from './test-repository.ts';

/** Removes the signatures between the chunks of an upload. */
function unchunked(body: Buffer): Buffer {
  const start = body.indexOf('\r\n') + 2;
  const end = start + Number.parseInt(body.toString('latin1', 0, start), 16);
  return end > start
    ? Buffer.concat([body.subarray(start, end), unchunked(body.subarray(end + 2))])
    : Buffer.alloc(0);
}

class Bucket {
  readonly objects = new Map<string, Buffer>();
  readonly refused = new Set<string>();
  exists = true;
  /** At an address with the bucket in its host name, the whole path is the key, and restic's listings name the wrong prefix. */
  isInHostName = false;
  readonly server = createServer((request, response) =>
    this.#answer(request, response).catch(() => response.destroy()),
  );

  async #answer(request: IncomingMessage, response: ServerResponse): Promise<unknown> {
    const { method, headers } = request;
    const { pathname, searchParams } = new URL(request.url!, 'http://s3');
    const key = pathname.slice('/bucket/'.length);
    const body = await buffer(request);
    const fail = (status: number, code: string, message: string) =>
      response.writeHead(status).end(`<Error><Code>${code}</Code><Message>${message}</Message></Error>`);
    response.setHeader('ETag', '"1"').setHeader('Last-Modified', new Date(0).toUTCString());
    if (key === '' && method === 'PUT') this.exists = true;
    if (!this.exists) return fail(404, 'NoSuchBucket', 'The specified bucket does not exist');
    if (searchParams.has('location')) return response.end('<LocationConstraint></LocationConstraint>');
    if (key === '') {
      const listed = [...this.objects]
        .filter(([name]) => !this.isInHostName && name.startsWith(searchParams.get('prefix') ?? ''))
        .map(([name, { length }]) => `<Contents><Key>${name}</Key><Size>${length}</Size></Contents>`);
      return response.end(`<ListBucketResult>${listed.join('')}</ListBucketResult>`);
    }
    if (method === 'PUT') {
      this.objects.set(key, headers['x-amz-decoded-content-length'] ? unchunked(body) : body);
      return response.end();
    }
    if (method === 'DELETE') {
      this.objects.delete(key);
      return response.writeHead(204).end();
    }
    const object = this.objects.get(key);
    if (!object) return fail(404, 'NoSuchKey', 'Key not found');
    if (method === 'GET' && this.refused.has(key)) return fail(403, 'AccessDenied', 'download cap exceeded');
    const [, from = 0, to] = /(\d+)-(\d*)/.exec(headers.range ?? '') ?? [];
    const data = object.subarray(Number(from), to ? Number(to) + 1 : undefined);
    return response.writeHead(headers.range ? 206 : 200, { 'Content-Length': data.length }).end(data);
  }
}

describeReleases('a repository on S3', (current) => {
  const fileBytes = 100_000;
  let bucket: Bucket;
  let access: RepositoryAccess;
  let restic: Restic;
  let first: string;
  let pack: string;

  function save(): Promise<string> {
    fs.writeFileSync(join(current().data, 'file'), randomBytes(fileBytes));
    return restic.backup(current().root, '_data', facts, true);
  }

  async function repair() {
    await restic.removeDamagedData();
    return (await checkAndPrune(restic, await save(), facts, { retention: {}, check: 'repair' })).check;
  }

  beforeEach(async () => {
    bucket = new Bucket();
    await once(bucket.server.listen(0, '127.0.0.1'), 'listening');
    const prepared = 'test/proto/backup/prepared-repository';
    for (const name of ['config', `keys/${fs.readdirSync(join(prepared, 'keys'))[0]}`])
      bucket.objects.set(`db/${name}`, fs.readFileSync(join(prepared, name)));
    const target = `s3:http://127.0.0.1:${(bucket.server.address() as AddressInfo).port}/bucket`;
    const environment = {
      RESTIC_PASSWORD: current().environment.RESTIC_PASSWORD!,
      AWS_ACCESS_KEY_ID: 'made-up',
      AWS_SECRET_ACCESS_KEY: 'made-up',
      AWS_DEFAULT_REGION: 'test',
    };
    access = { target, environment };
    restic = current().restic({ access });
    first = await save();
    [pack] = [...bucket.objects].find(([, { length }]) => length > fileBytes)!;
  });
  afterEach(() => void bucket.server.close());

  it('creates a bucket that does not exist, as the tutorial says', async () => {
    bucket.objects.clear();
    bucket.exists = false;
    assert.deepEqual([await restic.open(), bucket.exists], [[], true]);
  });

  it('creates a missing bucket also if restic has to ask for its region', async () => {
    bucket.objects.clear();
    bucket.exists = false;
    const { AWS_DEFAULT_REGION: _, ...environment } = access.environment;
    const withoutRegion = current().restic({ access: { ...access, environment } });
    assert.deepEqual([await withoutRegion.open(), bucket.exists], [[], true]);
  });

  it('names the form of the address if the bucket is in its host name', async () => {
    bucket.objects.clear();
    bucket.isInHostName = true;
    await restic.open();
    await assert.rejects(save(), /has created .* the bucket belongs in the path of the target/);
    const later = current().restic({ access });
    await assert.rejects(later.open(), /If the password is right, .* the bucket belongs in the path/);
  });

  it('reports a refused download as an error of the check, with the provider’s answer', async () => {
    bucket.refused.add(pack);
    const { check } = await checkAndPrune(restic, first, facts, { retention: {}, check: 'all' });
    assert.equal(check?.damage, undefined);
    assert.match(check?.error ?? '', /could not read the file data\/.*: download cap exceeded/);
  });

  it('stops a repair at a refused download, and keeps the snapshot intact', async () => {
    bucket.refused.add(pack);
    await assert.rejects(repair(), /download cap exceeded/);
    bucket.refused.clear();
    assert.equal(await restic.findDamage(), undefined);
    assert.deepEqual(await repair(), { removed: [] });
  });

  it('stops a repair at a download that is refused while it rebuilds a lost index', async () => {
    for (const key of bucket.objects.keys()) if (key.startsWith('db/index/')) bucket.objects.delete(key);
    bucket.refused.add(pack);
    await assert.rejects(repair(), /download cap exceeded/);
    bucket.refused.clear();
    assert.deepEqual(await repair(), { removed: [] });
  });

  // Only `--all` runs these, because restic 0.14 retries such a file for 45 s in each check.
  for (const fault of process.env.SHOAL_ALL_TESTS ? ['missing', 'truncated'] : []) {
    it(`reports a ${fault} file as damage, and repairs it`, async () => {
      if (fault === 'missing') bucket.objects.delete(pack);
      else bucket.objects.set(pack, bucket.objects.get(pack)!.subarray(0, fileBytes / 2));
      assert.ok(await restic.findDamage());
      assert.deepEqual(await repair(), { removed: [first] });
    });
  }
});
