import assert from 'node:assert/strict';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { LocalVolumes } from '../../../../agent/volumes/local-volumes.ts';
import { activate, retire } from '../../../../agent/volumes/transfer/data-swap.ts';
import { asId, type VolumeId } from '../../../../proto/objects/ids.ts';
import { stagingLabel } from '../../../../proto/volumes/copy-names.ts';
import { realClock } from '../../wait.ts';
import { DirectoryEngine, runningContainer } from './directory-engine.ts';

const ID = asId<VolumeId>('v1');
const [outdated, next] = [1, 2].map((Generation) => ({ ID, Generation }));

describe('replacing the data of a volume on its node', () => {
  let folder: string;

  beforeEach(() => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-swap-'));
  });

  afterEach(() => rmSync(folder, { recursive: true }));

  async function node() {
    const engine = new DirectoryEngine(mkdtempSync(join(folder, 'node')));
    await engine.create('db');
    await engine.writeMarker('db', outdated);
    await engine.create('staging', { [stagingLabel]: 'db', team: 'shop' });
    writeFileSync(engine.path('db', 'old'), '');
    writeFileSync(engine.path('staging', 'new'), '');
    return { engine, context: { volumes: new LocalVolumes(engine.engine), clock: realClock() } };
  }

  const oldFiles = (engine: DirectoryEngine) =>
    engine.names().flatMap((name) => (name.startsWith('db.old-') ? engine.files(name) : []));

  it('results in the new data and an old copy when repeated after a crash at any point', async () => {
    let crashes = 0;
    for (let hasCrashed = true; hasCrashed; crashes += 1) {
      const { engine, context } = await node();
      let left = crashes;
      engine.beforeChange = () => assert.notEqual(left--, 0, 'crash');
      hasCrashed = await activate(context, 'db', 'staging', next!).then(
        () => false,
        () => true,
      );
      engine.beforeChange = () => {};
      await activate(context, 'db', 'staging', next!);
      const { marker, labels } = (await engine.inspect('db'))!;
      assert.deepEqual(
        [engine.files('db'), oldFiles(engine), marker, labels],
        [['new'], ['old'], next, { team: 'shop' }],
      );
      assert.equal(await engine.inspect('staging'), undefined);
    }
    assert.ok(crashes > 6);
  });

  it('changes nothing when the staging volume is gone, or a container runs on the volume', async () => {
    const { engine, context } = await node();
    await assert.rejects(activate(context, 'db', 'gone', next!), { code: 'not-found' });
    engine.containers = () => [runningContainer('shell')];
    await assert.rejects(activate(context, 'db', 'staging', next!), /container shell uses volume db/);
    await assert.rejects(retire(context, 'db', outdated!), /container shell uses volume db/);
    assert.deepEqual([engine.names(), engine.files('db')], [['db', 'staging'], ['old']]);
  });

  it('removes the former volume when the request is repeated after a failed removal', async () => {
    const { engine, context } = await node();
    engine.beforeChange = () => assert.deepEqual(oldFiles(engine), [], 'busy');
    await assert.rejects(retire(context, 'db', outdated!), /busy/);
    engine.beforeChange = () => {};
    await retire(context, 'db', outdated!);
    assert.deepEqual([await engine.inspect('db'), oldFiles(engine)], [undefined, ['old']]);
  });

  it('turns a volume into an old copy only if the volume has the given marker', async () => {
    const { engine, context } = await node();
    await retire(context, 'db', next!);
    assert.deepEqual(engine.files('db'), ['old']);
    await retire(context, 'db', outdated!);
    assert.deepEqual([await engine.inspect('db'), oldFiles(engine)], [undefined, ['old']]);
  });
});
