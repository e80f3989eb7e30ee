/** Tests reading the archives of real engines, and compressing layers. */
import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { gunzipSync, gzipSync } from 'node:zlib';
import { packTar, unpackTar } from 'modern-tar';
import type { LocalImage } from '../../../cli/client/local-docker.ts';
import { gzipped } from '../../../cli/commands/image/compression.ts';
import { extractBlobs } from '../../../cli/commands/image/saved-blobs.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { savedImage } from './saved-images.ts';

const digestOf = (bytes: Uint8Array) => `sha256:${createHash('sha256').update(bytes).digest('hex')}`;

/** Checks digest and size of each layer. The archive arrives in pieces of `pieceBytes`. */
async function extract(image: LocalImage, archive: Uint8Array, wanted = image.layers, pieceBytes = 257) {
  const layers: string[] = [];
  let saves = 0;
  const config = await extractBlobs({
    image,
    layers: new Set(wanted),
    needsConfig: true,
    async *save() {
      saves += 1;
      for (let at = 0; at < archive.length; at += pieceBytes) yield archive.subarray(at, at + pieceBytes);
    },
    async onLayer({ digest, size, bytes, gzipSize }) {
      const sent = await buffer(bytes);
      const plain = gzipSize === undefined ? sent : gunzipSync(sent);
      assert.deepEqual([digestOf(plain), plain.length, sent.length], [digest, size, gzipSize ?? size]);
      layers.push(digest);
    },
  });
  assert.equal(digestOf(config!.bytes), config!.digest);
  return { layers: layers.sort(), config: JSON.parse(String(config!.bytes)), saves };
}

async function changed(archive: Buffer, change: (data: Uint8Array) => Uint8Array | undefined) {
  const entries = (await unpackTar(archive)).flatMap(({ header, data }) => {
    const body = data ? change(data) : new Uint8Array();
    return body ? [{ header: { ...header, size: body.length }, body }] : [];
  });
  return packTar(entries);
}

const isGzip = (data: Uint8Array) => data[0] === 0x1f;

describe('the blobs of a saved image', () => {
  for (const name of ['classic-20', 'classic-28', 'containerd-28', 'zstd-28'] as const) {
    const { image, archive } = savedImage(name);
    it(`include each wanted layer once, and the configuration, with ${name}`, async () => {
      const distinct = [...new Set(image.layers)];
      for (const wanted of [distinct, [], ...distinct.map((one) => [one])]) {
        const { layers, config, saves } = await extract(image, archive, wanted);
        assert.deepEqual(
          [layers, config.rootfs.diff_ids, config.architecture, saves],
          [[...wanted].sort(), image.layers, 'amd64', 1],
        );
      }
    });
  }

  it('need no temporary file with the classic store', async () => {
    const { TMPDIR } = process.env;
    process.env.TMPDIR = '/nonexistent';
    try {
      for (const { image, archive } of [savedImage('classic-20'), savedImage('classic-28')])
        await extract(image, archive);
      const { image, archive } = savedImage('containerd-28');
      await assert.rejects(
        extract(image, archive),
        /can't store a layer temporarily in \/nonexistent.*set TMPDIR/,
      );
    } finally {
      if (TMPDIR === undefined) delete process.env.TMPDIR;
      else process.env.TMPDIR = TMPDIR;
    }
  });

  it('are found through manifest.json and its links when an old-format archive uses different ids', async () => {
    const { image, archive } = savedImage('classic-20');
    const other = await changed(archive, (data) =>
      Buffer.from(data).includes('{"id"') ? Buffer.from('{}') : data,
    );
    assert.equal((await extract(image, other)).layers.length, 3);
  });

  it('include the configuration of the chosen platform', async () => {
    const { image, archive } = savedImage('containerd-28');
    const { config } = await extract({ ...image, platform: { OS: 'linux', Architecture: 'arm64' } }, archive);
    assert.equal(config.architecture, 'arm64');
  });

  it('are read twice only when a large required entry comes before the manifest in the archive', async () => {
    const layers = [randomBytes(9 * 2 ** 20), Buffer.from('{ begins like JSON')];
    const config = { os: 'linux', architecture: 'amd64', rootfs: { diff_ids: layers.map(digestOf) } };
    const manifest = [{ Config: 'config', Layers: ['large', 'small'] }];
    const files = {
      large: gzipSync(layers[0]!, { level: 0 }),
      small: layers[1]!,
      config: Buffer.from(JSON.stringify(config)),
      'manifest.json': Buffer.from(JSON.stringify(manifest)),
    };
    const archive = await packTar(
      Object.entries(files).map(([name, body]) => ({ header: { name, size: body.length }, body })),
    );
    const image = { ...savedImage('containerd-28').image, layers: config.rootfs.diff_ids };
    const savesFor = async (wanted: string[]) => (await extract(image, archive, wanted, 2 ** 16)).saves;
    assert.deepEqual(
      [await savesFor(image.layers), await savesFor([image.layers[1]!]), await savesFor([image.layers[0]!])],
      [1, 1, 2],
    );
  });

  it('are refused when the archive lacks a layer, has a wrong layer, or is truncated', async () => {
    const { image, archive } = savedImage('containerd-28');
    const without = await changed(archive, (data) => (isGzip(data) ? undefined : data));
    await assert.rejects(
      extract(image, without),
      /docker save lacks the layer sha256:\w+ of the image.*pull/,
    );
    const wrong = await changed(archive, (data) => (isGzip(data) ? gzipSync('other') : data));
    await assert.rejects(
      extract(image, wrong),
      /gzip layer sha256:\w+ can't be unpacked \(the result does not match the digest\)/,
    );
    await assert.rejects(
      extract(image, archive.subarray(0, 4000)),
      /docker save can't be read \(.*truncated/,
    );
  });

  it("fail with Docker's error when Docker fails in the middle of a layer", async () => {
    const { image, archive } = savedImage('classic-28');
    async function* save() {
      yield archive.subarray(0, 10_000);
      throw new ShoalError('failed-precondition', 'docker save failed: no space');
    }
    const onLayer = async ({ bytes }: { bytes: AsyncIterable<Uint8Array> }) => void (await buffer(bytes));
    await assert.rejects(
      extractBlobs({ image, save, layers: new Set(image.layers), needsConfig: true, onLayer }),
      {
        message: 'docker save failed: no space',
      },
    );
  });
});

describe('the compression of a layer', () => {
  it('shrinks the compressible parts, and decompresses to the same bytes', async () => {
    const [text, noise] = [Buffer.alloc(2 ** 21, 'some text '), randomBytes(2 ** 20)];
    for (const parts of [[], [Buffer.from('x')], [text, noise, noise, text, Buffer.from('end')]]) {
      const sent = await buffer(gzipped(Readable.from(parts)));
      assert.ok(gunzipSync(sent).equals(Buffer.concat(parts)));
      assert.ok(sent.length < 2.05 * noise.length);
    }
  });
});
