/** Tests retention on a full target, and the checks and repairs of a repository. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import fs from 'node:fs';
import { join } from 'node:path';
import {
  checkAndPrune,
  checkWithoutBackup,
  partOf,
  type Upkeep,
  uploadMakingRoom,
} from '../../../proto/backup/upkeep.ts';
import { damagePacks, describeReleases, facts, killPrune, type TestRepository } from './test-repository.ts';

/** Makes a backup of new random content for the file `name`. */
async function save(repository: TestRepository, name: string, bytes: number, series = 's1'): Promise<string> {
  fs.writeFileSync(join(repository.data, name), randomBytes(bytes));
  return repository.restic().backup(repository.root, '_data', { ...facts, series }, true);
}

async function idsIn(repository: TestRepository): Promise<string[]> {
  return ((await repository.restic().snapshots()) ?? []).map(({ id }) => id.slice(0, 8));
}

describeReleases('the upkeep of a repository', (current) => {
  it('applies a lowered retention on a completely full target, and keeps the last good snapshot', async () => {
    const repository = current();
    await repository.mountTarget('mount -t tmpfs -o size=10m full "$0"');
    const restic = repository.restic();
    await repository.create();
    const ids = [];
    for (let count = 0; count < 3; count += 1) ids.push(await save(repository, 'file', 3e6));
    assert.throws(() => fs.writeFileSync(join(repository.target, 'other'), randomBytes(3e6)), /ENOSPC/);
    const upload = (upkeep: Upkeep) =>
      uploadMakingRoom(restic, facts, upkeep, () => save(repository, 'file', 3e6));
    await assert.rejects(
      upload({ retention: { last: 3 } }),
      /no space left.*keep fewer snapshots with --backup-keep/,
    );
    // The backup run that created the newest snapshot has failed.
    const id = await upload({ retention: { last: 1 }, lastGood: ids[1] });
    assert.deepEqual(await idsIn(repository), [ids[1], ids[2], id]);
  });

  it('detects four corrupted bytes, stops removing snapshots, and repairs the repository from data that is still in the volume', async () => {
    const repository = current();
    const restic = repository.restic();
    await repository.create();
    const lost = await save(repository, 'draft', 200_000);
    fs.rmSync(join(repository.data, 'draft'));
    const healed = await save(repository, 'photo', 200_000);
    // An interrupted upload leaves an unreferenced file like this.
    fs.writeFileSync(join(repository.location, 'data/00', '0'.repeat(64)), 'unused');
    assert.equal(await restic.findDamage(), undefined);
    damagePacks(repository.location, 100_000);
    const found = await checkAndPrune(restic, healed, facts, { retention: { last: 1 }, check: 0 });
    assert.match(
      found.check?.damage ?? '',
      /db: the content of the file data\/..\/[\da-f]{64} and 1 more has changed$/,
    );
    assert.deepEqual(
      await checkAndPrune(restic, healed, facts, { retention: { last: 1 }, isDamaged: true }),
      {},
    );

    await restic.removeDamagedData();
    const id = await restic.backup(repository.root, '_data', facts, false);
    const repaired = await checkAndPrune(restic, id, facts, {
      retention: {},
      isDamaged: true,
      check: 'repair',
    });
    assert.deepEqual([repaired, await idsIn(repository)], [{ check: { removed: [lost] } }, [healed, id]]);
    const photos = [await repository.restored(healed), repository.data].map((data) =>
      fs.readFileSync(join(data, 'photo')),
    );
    assert.deepEqual(photos[0], photos[1]);
  });

  it('detects damage during a restore and during a standalone check, even when the repository is locked', async () => {
    const repository = current();
    const restic = repository.restic();
    assert.deepEqual(await checkWithoutBackup(restic, 0, 0), {
      error: `${repository.location} does not exist`,
    });
    await repository.create();
    const id = await save(repository, 'photo', 200_000);
    await killPrune(repository.location, repository.environment.RESTIC_PASSWORD!, 'elsewhere');
    assert.deepEqual(await checkWithoutBackup(restic, 0, 0), {});
    damagePacks(repository.location, 100_000);
    assert.match((await checkWithoutBackup(restic, 0, 0)).damage ?? '', /has changed$/);
    await assert.rejects(repository.restored(id), {
      code: 'corrupted',
      message: /^snapshot \w{8} in .*db is damaged: \/_data\/photo: .*ciphertext verification failed$/,
    });
    execFileSync('find', [join(repository.location, 'index'), '-type', 'f', '-delete']);
    await assert.rejects(repository.restored(id), { code: 'corrupted', message: /not found in repository/ });
    await assert.rejects(repository.restored('0'.repeat(8)), { code: 'failed-precondition' });
  });

  it('repairs a damaged index, and tells the user how to forget earlier snapshots that are incomplete', async () => {
    const repository = current();
    const restic = repository.restic();
    await repository.create();
    const earlier = await save(repository, 'file', 200_000, 'before');
    execFileSync('find', [join(repository.location, 'data'), '-type', 'f', '-delete']);
    const [index = ''] = fs.readdirSync(join(repository.location, 'index'));
    fs.appendFileSync(join(repository.location, 'index', index), 'abcd');
    assert.match((await restic.findDamage()) ?? '', /error loading index/);
    await assert.rejects(save(repository, 'file', 10), /The repository is damaged: .* --repair/);
    await restic.removeDamagedData();
    const id = await save(repository, 'file', 10);
    const { check } = await checkAndPrune(restic, id, facts, { retention: {}, check: 'repair' });
    assert.match(check?.damage ?? '', new RegExp(`"restic forget ${earlier}"`));
    await restic.forget([earlier]);
    assert.equal(await restic.findDamage(), undefined);
  });
});

describe('scheduled checks', () => {
  it('read a small repository in one run, and a large repository in at most 30 parts', () => {
    const parts = (bytes: number) => [0, 1, 2, 3].map((count) => partOf(count, bytes)).join(' ');
    assert.deepEqual([0, 3e9, 1e12].map(parts), [
      '1/1 1/1 1/1 1/1',
      '1/3 2/3 3/3 1/3',
      '1/30 2/30 3/30 4/30',
    ]);
  });
});
