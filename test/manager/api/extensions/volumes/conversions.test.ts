/** Tests the request that converts a volume between one copy and two. No leader runs the conversion. */
import assert from 'node:assert/strict';
import { succeeds } from '../../access/two-stacks.ts';
import { TestApi } from '../../host.ts';
import { TestVolumes } from './test-volumes.ts';

describe('API: converting a volume', () => {
  let cluster: TestVolumes;
  const update = (body: unknown, name = 'data') => cluster.api.post(`/swarm/volumes/${name}/update`, body);

  beforeEach(async () => {
    cluster = new TestVolumes(await TestApi.start());
    cluster.record('data', 'h1');
  });
  afterEach(() => cluster.api.close());

  it('starts one operation for the volumes that are mounted together, and refuses a second one', async () => {
    cluster.installDrbd('h1', 'h2');
    cluster.record('logs', 'h1');
    await cluster.create('db', ['data', 'logs']);
    const { ID, ...started } = (await succeeds(update({ Copies: 2 }))).json;
    assert.deepEqual(started, { Volumes: ['data', 'logs'], Node: 'h1' });
    assert.deepEqual(
      ['data', 'logs'].map((name) => cluster.volume(name).Operation?.ID),
      [ID, ID],
    );
    assert.match((await update({ Copies: 1 }, 'logs')).json.message, /is being converted to two copies/);
  });

  it('starts nothing for a volume that has that number of copies', async () => {
    assert.deepEqual((await succeeds(update({ Copies: 1 }))).json, { ID: '', Volumes: ['data'], Node: 'h1' });
    assert.equal(cluster.volume('data').Operation, undefined);
  });

  it('refuses any other body than a count of 1 or 2', async () => {
    const counts = [0, 3, 1.5, '2', null].map((Copies) => ({ Copies }));
    for (const body of [{}, [], ...counts, { Copies: 2, Node: 'h2' }]) {
      const { status, json } = await update(body);
      assert.deepEqual(
        [status, json.message],
        [400, 'the body must be {"Copies": 1 or 2}'],
        JSON.stringify(body),
      );
    }
  });

  it('says in the list and in the details why a volume is not protected', async () => {
    cluster.changeVolume('data', { Copies: 2 });
    const [listed] = (await cluster.api.get('/swarm/volumes')).json;
    assert.match(listed.Unprotected, /^it has only one copy, and no other node can have a second copy/);
    assert.equal((await cluster.api.get('/swarm/volumes/data')).json.Unprotected, listed.Unprotected);
  });

  it('refuses an unknown volume', async () => {
    assert.equal((await update({ Copies: 2 }, 'none')).status, 404);
  });

  const labelled = (Labels: object) => () => cluster.create('db', ['data'], { Labels });
  const rows: [string, drbd: string[], prepare: () => unknown, RegExp][] = [
    ['an owner without DRBD', ['h2'], () => {}, /node h1 needs "apt-get install drbd-utils/],
    [
      'an owner whose kernel has no DRBD',
      ['h2'],
      () => {
        const Description = structuredClone(cluster.node('h1').Description);
        Description.Engine.Labels['shoal.drbd.kernel-fault'] = 'no-drbd,6.8.0-1021-aws,ubuntu,24.04';
        cluster.changeNode('h1', { Description });
      },
      /on node h1, kernel 6.8.0-1021-aws has no DRBD \(.* linux-modules-extra-aws\)/,
    ],
    ['a lack of other nodes with DRBD', ['h1'], () => {}, /no other node can have .*node h2 needs "apt-get/],
    [
      'a second node without room for the headroom',
      ['h1', 'h2'],
      () => cluster.changeNode('h2', { FreeBytes: 2 ** 30 }),
      /node h2 has 1024 MiB free, and 1280 MiB are needed/,
    ],
    ['an owner that is down', ['h1', 'h2'], () => cluster.markDown('h1'), /node h1 is down/],
    [
      'a host directory',
      ['h1', 'h2'],
      () => cluster.changeVolume('data', { Path: '/srv/data' }),
      /the directory \/srv\/data of the host can't be replicated/,
    ],
    [
      'a label that asks for one copy',
      ['h1', 'h2'],
      labelled({ 'shoal.volume.copies': '1' }),
      /service db asks for 1/,
    ],
  ];
  for (const [name, drbd, prepare, words] of rows) {
    it(`refuses two copies because of ${name}`, async () => {
      cluster.installDrbd(...drbd);
      await prepare();
      const { status, json } = await update({ Copies: 2 });
      assert.match(json.message, words);
      assert.deepEqual([status, cluster.volume('data').Operation], [400, undefined]);
    });
  }
});
