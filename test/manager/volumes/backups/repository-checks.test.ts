/** Tests that a webhook is notified when a check or a restore finds damage in a repository. The nodes' responses are simulated. */

import assert from 'node:assert/strict';
import { setImmediate } from 'node:timers/promises';
import type { Change } from '../../../../manager/model/change.ts';
import { startBackup } from '../../../../manager/model/volumes/backup-policy.ts';
import { Notifier } from '../../../../manager/notifications/notifications.ts';
import { RepositoryChecks } from '../../../../manager/volumes/backups/repository-checks.ts';
import { VolumeOperations } from '../../../../manager/volumes/operations/operations.ts';
import { runners } from '../../../../manager/volumes/runners.ts';
import type { Notification } from '../../../../proto/api/notifications.ts';
import type { Problem } from '../../../../proto/api/problems.ts';
import { ShoalError } from '../../../../proto/runtime/errors.ts';
import { plain } from '../../../plain.ts';
import { base64, succeeds } from '../../api/access/two-stacks.ts';
import { TestVolumes } from '../../api/extensions/volumes/test-volumes.ts';
import { TestApi } from '../../api/host.ts';
import { testWebhook } from '../../notifications/examples.ts';

const dayMs = 24 * 3_600_000;
const LastSuccess = { At: '2026-01-01T00:00:00.000Z', Snapshot: 'aa11', Bytes: 1 };
const snapshot = {
  id: 'aa11',
  time: LastSuccess.At,
  stack: '',
  series: '',
  mode: 'pause',
  bytes: 1,
  together: [],
};

describe('damage in the repository of a volume', () => {
  let api: TestApi;
  let cluster: TestVolumes;
  let stop: () => void;
  let asked: string[];
  let sent: Notification[];
  let answer: () => unknown;

  const check = () => cluster.volume('orders').Backup?.Check;
  const problems = async () => (await api.get('/swarm/problems')).json as Problem[];
  async function pass(durationMs: number): Promise<void> {
    cluster.host.clock.advance(durationMs);
    cluster.host.clock.fire();
    await setImmediate();
  }

  beforeEach(async () => {
    api = await TestApi.start();
    cluster = new TestVolumes(api);
    [asked, sent, answer] = [[], [], () => ({})];
    const { host } = cluster;
    const { store, clock, random, log, nodeId } = host;
    await succeeds(api.post('/secrets/create', { Name: 'backup', Data: base64('RESTIC_PASSWORD=hunter2') }));
    cluster.record('orders', 'h1');
    cluster.record('unsaved', 'h1');
    cluster.changeVolume('orders', { Backup: { LastSuccess } });
    const request = async (_node: string, kind: string, body: { name?: string; check?: unknown }) => {
      if (kind === 'check-repository') asked.push(`${body.name} ${body.check}`);
      if (kind === 'check-repository' || kind === 'restore') return answer();
      if (kind === 'backup') return new Promise(() => {});
      return { containers: [], snapshots: [snapshot] };
    };
    const membership = host.membership();
    assert(membership.kind === 'manager');
    const hosts = Object.assign(membership.cluster.volumeHosts, { request });
    const propose = (changes: readonly Change[]) => membership.cluster.propose(changes);
    const context = { store, propose, hosts, clock, random, log, selfNodeId: nodeId, members: () => [] };
    const components = [new RepositoryChecks(context), new VolumeOperations(context, runners)];
    store.onCommit((commit) => {
      for (const component of components) component.onCommit(commit);
    });
    const notifier = new Notifier({
      ...context,
      nodeId,
      problems: () => host.problems.list(),
      raftStatus: () => ({ role: 'leader', leader: {}, members: [] }),
      leading: () => context,
      async post(_url, { body }) {
        sent.push(JSON.parse(body));
        return { IsDelivered: true, Answer: '200 OK' };
      },
      disk: { list: async () => [], read: assert.fail, replace: assert.fail, remove: assert.fail },
    });
    stop = () => {
      for (const component of [...components, notifier]) component.stop();
    };
    const object = store.cluster()!;
    const Labels = { 'shoal.backup.target': '/mnt/backups', 'shoal.backup.secret': 'backup' };
    host.apply([{ op: 'update', kind: 'cluster', object: { ...object, Spec: { ...object.Spec, Labels } } }]);
  });

  afterEach(() => {
    stop();
    return api.close();
  });

  it('is found even when no backup runs, and the webhook’s problem stays open until a check of all data passes', async () => {
    cluster.host.apply([{ op: 'create', kind: 'webhook', object: testWebhook('ops') }]);
    const news = async () => {
      for (let step = 0; step < 12; step += 1) await pass(10_000);
      return sent.splice(0);
    };
    await pass(dayMs - 1);
    assert.deepEqual(asked, []);
    await pass(1);
    assert.doesNotMatch(JSON.stringify(await news()), /repository/);
    assert.deepEqual(asked, ['orders 0']);
    answer = () => ({ damage: 'a file has changed' });
    await pass(dayMs);
    assert.match((await news())[0]?.Began[0]?.Cause ?? '', /backups is damaged.*: a file has changed/);
    answer = () => ({});
    await pass(dayMs);
    assert.equal((await news())[0]?.Ended[0]?.ID, 'volume/orders/repository');
    assert.deepEqual(asked, ['orders 0', 'orders 1', 'orders all']);
  });

  it('is not reported when a backup started or ran during the check', async () => {
    const later = { Backup: { LastSuccess: { ...LastSuccess, Snapshot: 'bb22' } } };
    answer = () => {
      cluster.changeVolume('orders', later);
      return { damage: 'a file is missing' };
    };
    await pass(dayMs);
    answer = async () => {
      cluster.host.apply(startBackup([cluster.volume('orders')], 'run', 0));
      return { damage: 'a file is missing' };
    };
    await pass(600_000);
    await pass(600_000);
    assert.deepEqual([asked.length, check()], [2, undefined]);
  });

  it('a check runs once the node can run checks again, and a failed check is listed as a problem', async () => {
    const { Status } = cluster.node('h1');
    cluster.changeNode('h1', { Status: { ...Status, State: 'down' } });
    await pass(dayMs);
    await pass(600_000);
    assert.deepEqual(asked, []);
    cluster.changeNode('h1', { Status });
    answer = () => Promise.reject(new ShoalError('unavailable', 'node h1 is not connected'));
    await pass(600_000);
    assert.deepEqual([asked.length, check()], [1, undefined]);
    answer = () => Promise.reject(new ShoalError('timeout', 'the share did not answer'));
    await pass(600_000);
    await pass(600_000);
    assert.equal(asked.length, 2);
    assert.match(JSON.stringify(await problems()), /could not be checked: the share did not answer/);
  });

  for (const As of ['', 'copy']) {
    it(`is listed as a problem when a restore ${As && 'to another volume '}finds the damage, and that restore is no longer advised`, async () => {
      await cluster.create('db', ['orders']);
      cluster.markDown('h1');
      const restore = async (error: ShoalError) => {
        answer = () => Promise.reject(error);
        await succeeds(api.post('/swarm/volumes/orders/restore', { Node: 'h2', Force: true, As }));
        await pass(0);
        return cluster.volume(As || 'orders').Outcome?.Error ?? '';
      };
      assert.match(await restore(new ShoalError('disk-full', 'no space left')), /no space left$/);
      assert.match(JSON.stringify(await problems()), /shoal volume restore orders aa11/);
      assert.match(
        plain(await restore(new ShoalError('corrupted', 'snapshot aa11 is damaged'))),
        /is damaged. Nothing was replaced. Restore another snapshot listed by "shoal volume snapshots orders"/,
      );
      const found = JSON.stringify(await problems());
      assert.match(found, /backups is damaged, so restores can fail.*snapshot aa11 is damaged/);
      assert.doesNotMatch(found, /shoal volume restore/);
    });
  }
});
