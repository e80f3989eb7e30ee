/** Tests what commands print about volumes. The states are set directly in the store. */
import assert from 'node:assert/strict';
import type { MirrorStatus } from '../../../proto/objects/pair.ts';
import { TestVolumes } from '../../manager/api/extensions/volumes/test-volumes.ts';
import { TestApi, testTask } from '../../manager/api/host.ts';
import { healthy } from '../../manager/problems/findings.ts';
import { testPair, testStatus } from '../../manager/volumes/replication/pair-examples.ts';
import { runProgram, runShoal, waitFor } from '../clusters/daemon.ts';

describe('output about volumes', function () {
  this.timeout(60_000);
  let cluster: TestVolumes;
  const shoal = (...words: string[]) => runShoal(['-H', `unix://${cluster.api.socketPath}`, ...words]);
  const hoursAgo = (hours: number) => new Date(Date.now() - hours * 3_600_000).toISOString();

  before(async () => {
    cluster = new TestVolumes(await TestApi.start());
    cluster.host.clock.runShortTimers();
    cluster.record('data', 'h1');
    cluster.changeVolume('data', { Backup: { LastSuccess: { At: hoursAgo(3), Snapshot: 'a1', Bytes: 1 } } });
    cluster.record('logs', 'h3');
    cluster.markDown('h3');
    await cluster.create('db', ['data']);
    await cluster.create('agent', ['state'], { Mode: { Global: {} } });
    await cluster.createAmbiguous('queue', 'jobs');
    cluster.answerMeasure((node) => ({
      bytes: node === 'h1' ? 2 ** 30 : 4096,
      changedAt: hoursAgo(node === 'h1' ? 2 : 72),
    }));
  });
  after(() => cluster.api.close());

  it('ls has a row for each volume, and warns about volumes that tasks cannot use', async () => {
    const { stdout, stderr } = await shoal('volume', 'ls');
    assert.deepEqual(stdout.trimEnd().split('\n'), [
      'NAME   NODE   SIZE   USERS   LAST BACKUP   STATE',
      'data   h1     1GiB   db      3 hours ago   ready',
      'jobs          N/A    queue   never         needs a choice',
      'logs   h3     N/A            never         node down',
    ]);
    assert.match(
      stderr,
      /^Warning: volume jobs: nodes h1, h2 each.*\nWarning: volume logs: it is on node h3, which is down/,
    );
  });

  it('ls and inspect accept -q, --filter and --format', async () => {
    assert.equal((await shoal('volume', 'ls', '-q', '-f', 'dangling=true')).stdout, 'logs\n');
    const listed = await shoal(
      'volume',
      'ls',
      '--filter',
      'node=h1',
      '--format',
      '{{.Name}} {{.Size}} {{.State}}',
    );
    assert.equal(listed.stdout, 'data 1GiB ready\n');
    const inspected = await shoal(
      'volume',
      'inspect',
      '-f',
      '{{.Size}} {{range .Copies}}{{.Node}}{{end}}',
      'data',
      'none',
    );
    assert.deepEqual(inspected, {
      status: 1,
      stdout: '1073741824 h1\n',
      stderr: 'Error: volume none not found\n',
    });
  });

  it('inspect and why list a volume’s copies when the user has to choose one', async () => {
    const copies =
      ':\n - h1: 1GiB, last changed 2 hours ago (unknown)\n - h2: 4KiB, last changed 3 days ago (unknown)\n';
    for (const words of ['volume inspect --pretty jobs', 'service why queue', 'task why queue.1']) {
      const { stdout } = await shoal(...words.split(' '));
      assert.ok(stdout.includes(copies), `${words}: ${stdout}`);
    }
  });

  it('inspect --pretty shows the remedies, except the advice to run volume inspect', async () => {
    const { stdout } = await shoal('volume', 'inspect', '--pretty', 'jobs');
    assert.match(stdout, /→ .*shoal volume assign jobs h1\n/);
    assert.doesNotMatch(stdout, /shoal volume inspect/);
  });

  it('inspect lists the old copies of a volume', async () => {
    for (const name of ['data', 'data2']) cluster.report('h2', `${name}.old-20260101-120000`);
    const { stdout } = await shoal('volume', 'inspect', '--pretty', 'data');
    assert.match(
      stdout,
      /\nOld copies:\n - data\.old-20260101-120000 on h2: 4KiB, .* \(kept until 2026-01-08\)\n$/,
    );
  });

  it('doctor reports unusable volumes, and mounts that would spread a service’s data over several nodes', async () => {
    // No agent would answer the checks.
    cluster.host.maintenance.measureHosts = async () => healthy;
    const { status, stdout } = await shoal('doctor');
    assert.equal(status, 1);
    assert.match(
      stdout,
      /^volume logs: it is on node h3, which is down\n +→ start the host h3 .*, on h3: systemctl start \w+\n.*shoal volume rm --force logs$/m,
    );
    assert.match(
      stdout,
      /^volume jobs: nodes h1, h2 each have.*\n.*\n.*shoal volume assign jobs h1\n.*shoal volume assign jobs h2$/m,
    );
    assert.match(stdout, /^service agent: it is global.*\n.*shoal\.volume\.sticky=false/m);
    assert.doesNotMatch(stdout, /volume data|service db/);
  });

  it('assign shows the copy that will be abandoned', async () => {
    const { stdout, stderr } = await shoal('volume', 'assign', 'jobs', 'h2');
    assert.equal(stdout, 'Volume jobs is now on node h2.\n');
    assert.match(
      stderr,
      /^The copy on node h1 \(1GiB, last changed 2 hours ago\) stays.*shoal volume assign jobs h1\n$/,
    );
  });

  it('node update warns about services that will wait, without changing its usual output', async () => {
    const { status, stdout, stderr } = await shoal('node', 'update', '--availability', 'drain', 'h1');
    assert.deepEqual([status, stdout], [0, 'h1\n']);
    assert.match(
      stderr,
      /^Warning: db stops in about 10 s and does not run while node h1 is drained, because its volume data is there\.\n.*--move-volumes\n$/,
    );
  });

  it('ls has the column COPIES only if it lists a replicated volume', async () => {
    cluster.record('mail', 'h2');
    cluster.changeVolume('mail', { Copies: 2 });
    const ls = async (node: string) => (await shoal('volume', 'ls', '-f', `node=${node}`)).stdout;
    assert.match(await ls('h2'), /STATE +COPIES\n.*^mail .* h2, no second copy$/ms);
    assert.doesNotMatch(await ls('h1'), /COPIES/);
  });

  it('update, ls and inspect say that a replicated volume is not protected, or can’t grow safely', async () => {
    cluster.installDrbd('h1', 'h2');
    cluster.record('files', 'h1');
    const Pair = testPair({ Primary: cluster.node('h1').ID, Secondary: cluster.node('h2').ID });
    cluster.changeVolume('files', { Copies: 2, Pair });
    const Marker = { ID: cluster.volume('files').ID, Generation: 1 };
    const report = (node: string, fields: Partial<MirrorStatus> = {}) =>
      cluster.report(node, 'files', { Marker, Mirror: testStatus(Pair, cluster.node(node).ID, fields) });
    const update = () => shoal('volume', 'update', 'files', '--copies', '2');
    for (const node of ['h1', 'h2']) report(node);
    const sound = await update();
    assert.deepEqual([sound.stdout, sound.stderr], ['Volume files has two copies, on h1 and h2.\n', '']);

    report('h2', { Warning: 'its space is not reserved' });
    cluster.changeNode('h2', { Spec: { ...cluster.node('h2').Spec, Availability: 'pause' } });
    await cluster.create('uploads', ['files']);
    const { status, stderr } = await update();
    assert.equal(status, 0);
    assert.match(
      stderr,
      /^Warning: volume files is not protected: its services can't fail over to node h2.*\nWarning: volume files: on node h2, its space is not reserved\n$/,
    );
    assert.match((await shoal('volume', 'ls')).stdout, /^files .* h1, h2.+/m);
    assert.match(
      (await shoal('volume', 'inspect', '--pretty', 'files')).stdout,
      /Unprotected:\s+its services can't.*\nWarning:\s+on node h2, its space is not reserved\n/,
    );
  });

  /** Starts to move a volume to h2, and resolves when the managers have stored that. */
  async function startMove(name: string, options: { interruptAt?: RegExp } = {}) {
    const words = ['-H', `unix://${cluster.api.socketPath}`, 'volume', 'move', name, 'h2'];
    const result = runProgram('shoal', words, options);
    await waitFor('the move', 30_000, () => cluster.volume(name).Operation !== undefined);
    return { result, ID: cluster.volume(name).Operation!.ID };
  }

  it('an interrupted move and a second attempt both name the command that cancels it', async () => {
    cluster.changeNode('h2', { Spec: { ...cluster.node('h2').Spec, Availability: 'active' } });
    cluster.record('photos', 'h1');
    const { result } = await startMove('photos', { interruptAt: /checking the nodes/ });
    assert.match((await result).stderr, /The move continues .* shoal volume cancel photos\n$/);
    assert.match((await shoal('volume', 'move', 'photos', 'h2')).stderr, /`shoal volume cancel photos`/);
    assert.match(
      (await shoal('volume', 'inspect', '--pretty', 'photos')).stdout,
      /^Progress: +checking the nodes$/m,
    );
  });

  it('a move stops waiting for its services when the new node is down', async () => {
    cluster.record('pages', 'h1');
    const task = testTask(cluster.host, (await cluster.create('wiki', ['pages'])).json.ID);
    const NodeID = cluster.node('h2').ID;
    const object = { ...task, NodeID, Status: { ...task.Status, State: 'starting' as const } };
    const { result, ID } = await startMove('pages');
    cluster.host.apply([{ op: 'create', kind: 'task', object }]);
    cluster.markDown('h2');
    const Outcome = { ID, Kind: 'move', EndedAt: hoursAgo(0) } as const;
    cluster.changeVolume('pages', { NodeID, Outcome, Operation: undefined as never });
    assert.match(
      (await result).stderr,
      /^Service wiki is not running: node h2 is down\.\n.*shoal service why wiki/m,
    );
  });

  it('update fails if the service that ran before doesn’t run afterwards', async () => {
    cluster.installDrbd('h1', 'h3');
    cluster.changeNode('h3', { Status: cluster.node('h1').Status });
    cluster.record('orders', 'h1');
    const { json } = await cluster.create('shop', ['orders']);
    const task = testTask(cluster.host, json.ID, { NodeID: cluster.node('h1').ID });
    cluster.host.apply([{ op: 'create', kind: 'task', object: task }]);
    const result = shoal('volume', 'update', 'orders', '--copies', '2');
    await waitFor('the conversion', 30_000, () => cluster.volume('orders').Operation !== undefined);
    const Status = { ...task.Status, State: 'failed', Err: 'exit 3' } as const;
    cluster.host.apply([{ op: 'merge', kind: 'task', id: task.ID, fields: { Status } }]);
    const Outcome = {
      ID: cluster.volume('orders').Operation!.ID,
      Kind: 'conversion',
      EndedAt: hoursAgo(0),
    } as const;
    cluster.changeVolume('orders', { Outcome, Operation: undefined as never });
    const { status, stderr } = await result;
    assert.match(stderr, /has left a service down.\nService shop is not running/);
    assert.equal(status, 1);
  });

  it('create explains how volumes are created', async () => {
    const { status, stderr } = await shoal('volume', 'create', '--driver', 'local', 'new');
    assert.equal(status, 2);
    assert.match(stderr, /shoal volume assign NAME NODE --empty.*docker volume create/);
  });
});
