/** Tests the volume commands in a cluster of two daemons with simulated engines. Each test builds on the previous test. */
import assert from 'node:assert/strict';
import { TestDaemon, waitFor } from '../clusters/daemon.ts';

describe('volumes in a cluster', function () {
  this.timeout(120_000);
  let manager: TestDaemon;
  let worker: TestDaemon;
  const words = (line: string) => line.split(' ');
  const run = (line: string) => manager.shoal(...words(line));
  const out = (line: string) => manager.out(...words(line));
  const volumes = () => out('volume ls --format {{.Name}},{{.Node}},{{.Size}},{{.Users}},{{.State}}');
  const compose = `
services:
  db:
    image: db:1
    volumes: ["data:/data"]
    deploy: {update_config: {order: start-first}}
volumes: {data: {}}`;
  const stack = (line: string) => manager.shoalWith(compose, ...words(`stack ${line} -c - shop`));
  const runsOn = (node: string) =>
    waitFor(`the task on ${node}`, 60_000, async () =>
      (await out('service ps shop_db --format {{.Node}},{{.CurrentState}}')).includes(`${node},Running`),
    );

  before(async () => {
    [manager, worker] = await Promise.all([TestDaemon.start('m1'), TestDaemon.start('w1')]);
    await out(`swarm init --advertise-addr ${manager.address} --availability pause`);
    await worker.out('swarm', 'join', '--token', await out('swarm join-token -q worker'), manager.address);
  });
  after(() => Promise.all([manager?.destroy(), worker?.destroy()]));

  it('a deploy records the volume, and the record outlives the stack', async () => {
    assert.match((await stack('deploy --detach')).stderr, /stop-first instead of start-first/);
    await runsOn('w1');
    await out('node update --availability active m1');
    assert.equal(await volumes(), 'shop_data,w1,0B,shop_db,ready');
    assert.match((await run('volume rm shop_data')).stderr, /in use by shop_db/);
    await out('stack rm shop');
    assert.equal(await volumes(), 'shop_data,w1,0B,,ready');
    await waitFor('the removed task to stop, so that the plan names the node', 60_000, async () =>
      /starts shop_db\.1 on w1 \(stays with volume shop_data\)/.test((await stack('plan')).stdout),
    );
  });

  it('rm waits for the tasks of a removed stack, and removes data and record', async () => {
    await stack('deploy --detach');
    await runsOn('w1');
    await out('stack rm shop');
    assert.deepEqual(await run('volume rm shop_data'), { status: 0, stdout: 'shop_data\n', stderr: '' });
    assert.match((await run('volume inspect shop_data')).stderr, /not found/);
    assert.equal((await run('volume rm --force shop_data')).status, 0);
  });

  it('service create keeps the VOLUME of an image that only the node gets, also through updates', async () => {
    await out('service create -q --name queue --no-resolve-image --mount target=/spool stateful:1');
    await out('service update -q --force --mount-add target=/logs queue');
    const names = ['queue.data.1', 'queue.logs.1', 'queue.spool.1'];
    assert.deepEqual((await out('volume ls -q')).split('\n').sort(), names);
    assert.equal((await out('service ps -q queue')).split('\n').length, 2);
    await out('service rm queue');
    await out(`volume rm ${names.join(' ')}`);
  });

  it('drain --wait does not wait forever, and names the services whose tasks are blocked or stay on the node', async () => {
    await out('volume assign shop_data w1 --empty');
    await stack('deploy --detach');
    await out(
      'service create -q --name reader --drain start-first --mount source=shop_data,target=/data,ro db:1',
    );
    await runsOn('w1');
    const { status, stderr } = await run('node drain --wait w1');
    assert.match(
      stderr,
      /shop_db stops in about 10 s and does not run while node w1 is drained.*\n.*reader keeps running on node w1/,
    );
    assert.match(stderr, /not empty: reader can run only there.*--now/);
    assert.equal(status, 1);
    assert.match(await out('service why shop_db'), /volume shop_data is on node w1, which is drained/);
    assert.match((await run('doctor')).stdout, /volume shop_data.*on node w1, which is drained/s);
    await out('service rm reader');
    await out('node drain --wait w1');
  });

  it('when a node is gone, ls still answers, node rm names the node’s volumes, and assign unblocks the waiting tasks', async () => {
    await worker.end('SIGKILL');
    assert.match(await volumes(), /^shop_data,w1,N\/A,/);
    const { status, stdout, stderr } = await run('node rm --force w1');
    assert.deepEqual([status, stdout], [0, 'w1\n']);
    assert.match(stderr, /stay recorded on node w1.*shop_data \(used by shop_db\)/);
    assert.match((await run('volume assign shop_data m1')).stderr, /m1 has no copy.*--empty/);
    await out('volume assign shop_data m1 --empty');
    await runsOn('m1');
  });
});
