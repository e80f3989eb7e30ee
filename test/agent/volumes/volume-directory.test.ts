import assert from 'node:assert/strict';
import * as fs from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import {
  isDataDirectory,
  measureDirectory,
  readMarker,
  writeMarker,
} from '../../../agent/engine/docker/volume-directory.ts';
import { asId, type VolumeId } from '../../../proto/objects/ids.ts';

describe('the directory of a volume', () => {
  let volume: string;
  let data: string;

  beforeEach(async () => {
    volume = await fs.mkdtemp(join(tmpdir(), 'shoal-volume-'));
    data = join(volume, '_data');
    await fs.mkdir(data);
  });

  afterEach(() => fs.rm(volume, { recursive: true, force: true }));

  it('is measured with hard links counted once, holes excluded from the disk space, and symlinks not followed', async () => {
    await fs.writeFile(join(volume, 'outside'), Buffer.alloc(50_000));
    await fs.symlink(volume, join(data, 'link'));
    await fs.mkdir(join(data, 'two\nlines'));
    await fs.writeFile(join(data, 'two\nlines', 'file'), 'hello');
    await fs.link(join(data, 'two\nlines', 'file'), join(data, 'again'));
    await fs.writeFile(join(data, 'sparse'), '');
    await fs.truncate(join(data, 'sparse'), 1e9);
    await fs.utimes(join(data, 'again'), 0, new Date('2100-01-01T00:00:00Z'));
    const { diskBytes, ...size } = await measureDirectory(data);
    assert.deepEqual(size, { bytes: 1e9 + 5, files: 4, changedAt: '2100-01-01T00:00:00.000Z' });
    assert.ok(diskBytes < 50_000);
  });

  it('is no longer measured once the signal aborts', async () => {
    const abort = new AbortController();
    const measuring = measureDirectory(data, abort.signal);
    abort.abort(new Error('cancelled'));
    await assert.rejects(measuring, /cancelled/);
  });

  it('keeps the marker outside the data, and treats a damaged marker as absent', async () => {
    const marker = { ID: asId<VolumeId>('v1'), Generation: 0 };
    assert.equal(await writeMarker(data, marker), true);
    assert.deepEqual([await readMarker(data), await fs.readdir(data)], [marker, []]);
    for (const text of ['', 'null', '{"ID":"v1"}', '{"ID":"v1","Generation":"2"}']) {
      await fs.writeFile(join(volume, 'shoal-volume.json'), text);
      assert.equal(await readMarker(data), undefined, text);
    }
  });

  it('is neither read nor written when this process can’t see it', async () => {
    const hidden = join(volume, 'elsewhere', '_data');
    assert.deepEqual(await Promise.all([data, hidden, volume, ''].map(isDataDirectory)), [
      true,
      false,
      false,
      false,
    ]);
    assert.equal(await writeMarker(hidden, { ID: asId('v1'), Generation: 1 }), false);
  });
});
