/** Tests `shoal volume copy` with the real API, relay and rsync, while a task writes to the source. */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { waitFor } from '../../../agent/wait.ts';
import { mount } from '../volume-world.ts';
import { TransferCluster, type TransferNode } from './transfer-cluster.ts';

describe('volume copy', () => {
  let cluster: TransferCluster;
  /** The source's log at each pause. */
  let instants: string[];

  const logOf = ({ engine }: TransferNode, name: string) => readFileSync(engine.path(name, 'log'), 'utf8');
  const start = (more: object = {}) =>
    cluster.client.post('/swarm/volumes/data/copy', { To: 'twin', Node: 'n2', ...more });
  const taskOf = (service: string) => cluster.world.running(service)[0]?.ID;

  /** Calls `action` at the beginning of each pause. */
  function atPause(action: (count: number) => void): void {
    cluster.source.engine.onPause = () => action(instants.push(logOf(cluster.source, 'data')));
  }

  /** Creates the volume `twin` on n2, with the file `mine` and the service `staging`. */
  async function addTwin(): Promise<void> {
    const { world, target } = cluster;
    world.assign('twin', 'n2');
    await target.engine.create('twin');
    await target.engine.writeMarker('twin', world.marked('twin').Marker);
    writeFileSync(target.engine.path('twin', 'mine'), 'mine');
    await cluster.report(target);
    world.add('staging', [mount('twin')]).run();
  }

  async function assertCopiedTo(node: TransferNode, name = 'twin'): Promise<void> {
    assert.equal(await cluster.ended(name), undefined);
    assert.equal(cluster.world.volume(name)!.NodeID, node.id);
    assert.deepEqual(node.engine.files(name), cluster.source.engine.files('data'));
    assert.ok(instants.includes(logOf(node, name)), 'the copy is not from the instant of a pause');
    await assertSourceGoesOn();
  }

  async function assertSourceGoesOn(): Promise<void> {
    await waitFor(() => logOf(cluster.source, 'data') !== instants.at(-1), 20_000, 'a write after the pause');
    await cluster.isCompleteOn(cluster.source);
    assert.equal(cluster.volume.Generation, 1);
    assert.equal(cluster.world.tasks('db').length, 1);
  }

  beforeEach(async () => {
    cluster = await TransferCluster.start();
    instants = [];
    atPause(() => {});
    await cluster.isCompleteOn(cluster.source);
  });
  afterEach(() => cluster.close());

  it('creates a volume beside the source, without the source’s labels', async () => {
    const { stdout, stderr } = await cluster.shoal('volume', 'copy', 'data', 'twin');
    assert.equal(stdout, 'Volume data is copied to volume twin on node n1.\n');
    assert.match(stderr, /were paused for 0\.1 s/);
    await assertCopiedTo(cluster.source);
    assert.deepEqual((await cluster.source.engine.inspect('twin'))?.labels, {});
  });

  it('replaces data only with --force, keeps an old copy, and stops the target’s task only after the pause', async () => {
    await addTwin();
    await assert.rejects(start(), /volume twin exists. Add --force/);
    const tasks = [taskOf('staging')];
    atPause(() => tasks.push(taskOf('staging')));
    await start({ Node: undefined, Force: true });
    await assertCopiedTo(cluster.target);
    assert.equal(tasks[1], tasks[0]);
    await waitFor(() => ![undefined, tasks[0]].includes(taskOf('staging')), 20_000, 'a new task');
    const old = cluster.target.engine.names().find((name) => name.startsWith('twin.old-'))!;
    assert.deepEqual(cluster.target.engine.files(old), ['mine']);
  });

  it('lets two copies of one volume take turns with their pauses', async () => {
    await Promise.all([start(), start({ To: 'other', Node: 'n3' })]);
    assert.equal(await cluster.ended('other'), undefined);
    await assertCopiedTo(cluster.target);
    await assertCopiedTo(cluster.nodes[2]!, 'other');
    assert.equal(instants.length, 2);
  });

  it('repairs a file that has changed without a new size or time', async () => {
    const rewrite = (text: string) => {
      writeFileSync(cluster.source.engine.path('data', 'mapped'), text);
      execFileSync('touch', ['-d', '2020-01-01', cluster.source.engine.path('data', 'mapped')]);
    };
    rewrite('old');
    atPause(() => rewrite('new'));
    await start();
    await assertCopiedTo(cluster.target);
    assert.equal(readFileSync(cluster.target.engine.path('twin', 'mapped'), 'utf8'), 'new');
    assert.equal(instants.length, 2);
  });

  const restart = (node: TransferNode) => {
    node.kill();
    node.start();
  };
  const survived: Record<string, () => void> = {
    'the leader changes': () => cluster.newLeader(),
    'the source’s daemon restarts': () => restart(cluster.source),
    'the target’s daemon restarts': () => restart(cluster.target),
    'somebody resumes the task': () => cluster.source.engine.paused.clear(),
  };
  for (const [name, strike] of Object.entries(survived))
    it(`succeeds with a second pause if ${name} during the first`, async () => {
      atPause((count) => count === 1 && strike());
      await start();
      await assertCopiedTo(cluster.target);
      assert.equal(instants.length, 2);
    });

  const failures: Record<
    string,
    { error: RegExp; pauses: number; request?: object; strike?: () => unknown }
  > = {
    'the pause is too short': {
      error: /maximum pause of 1ms: raise --max-pause/,
      pauses: 1,
      request: { MaxPause: '1ms' },
    },
    'it is cancelled': {
      error: /cancelled/,
      pauses: 1,
      strike() {
        const { ID: id, Operation } = cluster.world.volume('twin')!;
        const fields = { Operation: { ...Operation!, IsCancelled: true as const } };
        cluster.world.apply([{ op: 'merge', kind: 'volume', id, fields }]);
      },
    },
    'each pause is interrupted': {
      error: /n2 is not connected/,
      pauses: 3,
      strike: () => restart(cluster.target),
    },
  };
  for (const [name, { error, pauses, request, strike }] of Object.entries(failures))
    it(`resumes the source and leaves the target as it was if ${name}`, async () => {
      await addTwin();
      const task = taskOf('staging');
      atPause(() => strike?.());
      await start({ Force: true, ...request });
      assert.match((await cluster.ended('twin')) ?? '', error);
      await assertSourceGoesOn();
      assert.equal(instants.length, pauses);
      assert.deepEqual(cluster.target.engine.names(), ['twin']);
      assert.deepEqual(cluster.target.engine.files('twin'), ['mine']);
      assert.equal(taskOf('staging'), task);
    });

  it('fails if the source gets other data meanwhile', async () => {
    await addTwin();
    atPause(() => cluster.world.assign('data', 'n1'));
    await start({ Force: true });
    assert.match((await cluster.ended('twin')) ?? '', /data was moved, replaced or removed during the copy/);
    assert.deepEqual(cluster.target.engine.files('twin'), ['mine']);
  });
});
