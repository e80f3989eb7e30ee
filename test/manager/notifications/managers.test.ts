/** Tests the notifications of real managers in virtual time. The test sets the list of problems and the webhooks' responses. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServiceChanges } from '../../../manager/model/services/service-changes.ts';
import type { Post } from '../../../manager/notifications/http-post.ts';
import type { Notification } from '../../../proto/api/notifications.ts';
import type { Problem } from '../../../proto/api/problems.ts';
import { newId } from '../../../proto/objects/ids.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { type GroupSeat, ManagerGroup } from '../manager-group.ts';
import { makeSpec } from '../orchestrator/world/objects.ts';
import { testProblem, testWebhook } from './examples.ts';

describe('notifications: the notifier on real managers', function () {
  this.timeout(60_000);
  let group: ManagerGroup;
  let problems: Problem[];
  let listings: number;
  let sent: (Notification & { url: string })[];
  let failing: Set<string>;

  const post: Post = async (url, { body }, signal) => {
    sent.push({ url, ...JSON.parse(body) });
    if (url === 'silent') await once(signal, 'abort');
    const IsDelivered = url !== 'silent' && !failing.has(url);
    return { IsDelivered, Answer: IsDelivered ? '200 OK' : 'refused' };
  };
  const add = (name: string) =>
    group.wait(group.leader().propose([{ op: 'create', kind: 'webhook', object: testWebhook(name) }]));
  const form = async (count: number, ...webhooks: string[]) => {
    await group.form(count);
    for (const name of webhooks) await add(name);
  };
  const pass = (seconds: number) => group.clock.run(seconds * 1000);
  const since = (seconds = 0) => new Date(group.clock.now() + seconds * 1000).toISOString();
  const begin = (name: string, fields: Partial<Problem> = {}) =>
    problems.push(testProblem(name, { Since: since(), ...fields }));
  /** Returns the messages that were sent since the last call, in a short form such as `+web -db`. */
  const news = () =>
    sent
      .splice(0)
      .map(({ Began, Ended }) =>
        [...Began.map(({ ID }) => `+${ID}`), ...Ended.map(({ ID }) => `-${ID}`)].join(' '),
      );
  const stored = (name: string) => group.leader().store.find('webhook', 'name', name)[0]!;
  const leaderSeat = () => group.seats.find(({ manager }) => manager === group.leader())!;
  const resume = (seat: GroupSeat) => group.start(seat, { kind: 'restart' });

  beforeEach(() => {
    [problems, sent, listings, failing] = [[], [], 0, new Set()];
    group = new ManagerGroup();
    const listProblems = () => {
      listings += 1;
      return problems;
    };
    group.options = { post, listProblems };
  });
  afterEach(() => group.stop());

  it('announces a problem after a minute and again when it ends, and writes to the Raft log only for these two announcements', async () => {
    await form(3, 'ops');
    begin('web');
    await pass(59);
    assert.deepEqual(news(), []);
    await pass(4);
    assert.deepEqual(sent[0]?.Began, problems);
    assert.deepEqual(sent[0].Cluster, { ID: group.leader().store.cluster()!.ID, Name: 'default' });
    assert.deepEqual(news(), ['+web']);
    const { Version, LastSuccess } = stored('ops');
    assert.equal(LastSuccess?.Answer, '200 OK');
    problems = [{ ...problems[0]!, Kind: 'crash-loop', Cause: 'another cause', Since: since() }];
    await pass(70);
    assert.deepEqual([news(), stored('ops').Version], [[], Version]);
    problems = [];
    await pass(20);
    assert.deepEqual([news(), stored('ops').Announced], [['-web'], []]);
  });

  it("uses the manager's own list of problems when no other list is given", async () => {
    group.options = { post };
    await form(1, 'ops');
    const { changes } = createServiceChanges(makeSpec({ Name: 'web' }), group.clock.now(), () =>
      newId(group.random),
    );
    await group.wait(group.leader().propose(changes));
    await pass(90);
    const listed = group.leader().problems.list();
    assert.ok(listed.some(({ Object: { Name } }) => Name === 'web'));
    assert.deepEqual(
      sent.flatMap(({ Began }) => Began.map(({ ID }) => ID)).sort(),
      listed.map(({ ID }) => ID).sort(),
    );
  });

  it('reads the list of problems only while webhooks exist', async () => {
    await form(1);
    await pass(10);
    assert.equal(listings, 0);
    await add('ops');
    await pass(10);
    await group.wait(group.leader().propose([{ op: 'remove', kind: 'webhook', id: stored('ops').ID }]));
    await pass(10);
    assert.equal(listings, 5);
  });

  it('does not announce short or planned problems, and does not treat a problem as ended when it briefly disappears or becomes planned', async () => {
    await form(1, 'ops');
    begin('web');
    begin('update', { IsPlanned: true });
    begin('short');
    await pass(55);
    problems.pop();
    await pass(40);
    assert.deepEqual(news(), ['+web']);
    problems = [testProblem('update', { Since: since(-95) })];
    await pass(2);
    problems = [];
    await pass(8);
    begin('web', { IsPlanned: true });
    await pass(90);
    assert.deepEqual(news(), []);
  });

  it('announces a problem that keeps returning once, and its end after the last return', async () => {
    await form(1, 'ops');
    for (let flap = 0; flap < 8; flap += 1) {
      begin('link', { Kind: 'node-down', Object: { Type: 'node', ID: 'n1', Name: 'n1' } });
      await pass(10);
      problems = [];
      await pass(10);
    }
    assert.deepEqual(news(), ['+link']);
    await pass(20);
    assert.deepEqual(news(), ['-link']);
  });

  it('does not announce the end of a node’s problem while the node is down', async () => {
    await form(1, 'ops');
    const node = { Object: { Type: 'node', ID: 'n1', Name: 'n1' } } as const;
    begin('disk', { ...node, Kind: 'disk-full' });
    await pass(80);
    problems = [];
    begin('down', { ...node, Kind: 'node-down' });
    await pass(80);
    assert.deepEqual(news(), ['+disk', '+down']);
    problems = [];
    await pass(40);
    assert.deepEqual(news().join(' '), '-disk -down');
  });

  for (const Kind of ['engine', 'node-down'] as const) {
    it(`gives a node a minute to withdraw the old problems that its problem "${Kind}" has hidden`, async () => {
      await form(1, 'ops');
      const node = { Object: { Type: 'node', ID: 'n1', Name: 'n1' }, Since: since() } as const;
      begin('silent', { ...node, Kind });
      await pass(80);
      problems = [];
      for (const name of ['lasting', 'outdated']) begin(name, { ...node, Kind: 'network' });
      await pass(30);
      problems.pop();
      await pass(40);
      assert.deepEqual(news(), ['+silent', '-silent', '+lasting']);
    });
  }

  it('keeps working after an error in computing the list of problems', async () => {
    await form(1, 'ops');
    const { store, problems: list } = group.leader();
    const real = store.list.bind(store);
    const errors: unknown[] = [];
    list.keepCurrent({ ...silentLog, error: (fields: object) => void errors.push(fields) });
    store.list = (kind) => (kind === 'network' ? assert.fail('broken rule') : real(kind));
    problems = [undefined as never];
    await pass(12);
    assert.deepEqual(errors, [{ error: 'broken rule' }, { error: 'broken rule' }]);
    store.list = real;
    problems = [];
    begin('web');
    await pass(80);
    assert.deepEqual(news(), ['+web']);
  });

  it('waits a minute when a problem’s start time is in the future', async () => {
    await form(1, 'ops');
    begin('ahead', { Since: since(86_400) });
    await pass(59);
    assert.deepEqual(news(), []);
    await pass(6);
    assert.deepEqual(news(), ['+ahead']);
  });

  it('announces the problems of a node and 50 services in one message with the node first, and announces their end in a second message', async () => {
    await form(1, 'ops');
    for (let number = 0; number < 50; number += 1) {
      begin(`web${number}`);
      if (number === 20) begin('h2', { Object: { Type: 'node', ID: 'h2', Name: 'h2' } });
      await pass(0.15);
    }
    await pass(90);
    while (problems.pop()) await pass(0.15);
    await pass(30);
    assert.deepEqual(
      sent.map(({ Began, Ended }) => [Began.length, Ended.length]),
      [
        [51, 0],
        [0, 51],
      ],
    );
    assert.equal(sent[0]!.Began[0]!.ID, 'h2');
  });

  it('stores at most 500 problems, and announces the rest when earlier problems end', async () => {
    await form(1, 'ops');
    for (let number = 0; number < 502; number += 1) begin(`web${number}`, { Cause: 'x'.repeat(50_000) });
    await pass(90);
    assert.deepEqual(
      sent.splice(0).map(({ Began, Omitted }) => [Began.length, Omitted]),
      [[500, 2]],
    );
    assert.ok(JSON.stringify(stored('ops')).length < 300_000);
    problems.shift();
    await pass(30);
    assert.deepEqual(news(), ['+web500 -web0']);
  });

  it('retries the same message with a capped back-off, without delaying other webhooks', async () => {
    await form(1, 'silent', 'broken', 'late', 'ops');
    failing = new Set(['broken', 'late']);
    const to = (name: string) => sent.filter(({ url }) => url === name);
    begin('web');
    await pass(63);
    assert.equal(to('ops').length, 1);
    assert.equal(stored('late').LastFailure?.Answer, 'refused (attempt 1 of 8)');
    failing.delete('late');
    await pass(90);
    assert.equal(to('broken').length, 5);
    await pass(1_000);
    assert.deepEqual(
      ['silent', 'broken', 'late', 'ops'].map((name) => to(name).length),
      [8, 8, 2, 1],
    );
    assert.equal(new Set(to('broken').map(({ ID }) => ID)).size, 1);
    assert.equal(stored('broken').LastFailure?.Answer, 'refused (gave up after attempt 8)');
    assert.ok(stored('late').LastSuccess);
  });

  it('does not repeat an announcement when the problem briefly disappears after a leader change, and still announces its end', async () => {
    await form(3, 'ops');
    begin('web');
    begin('db');
    await pass(65);
    assert.deepEqual(news(), ['+web +db']);
    group.kill(leaderSeat());
    problems = [];
    await pass(20);
    begin('web');
    await pass(80);
    assert.deepEqual(news(), ['-db']);
  });

  it('a new leader sends the messages that the former leader could not deliver', async () => {
    await form(3, 'ops');
    failing.add('ops');
    begin('web');
    await pass(63);
    group.kill(leaderSeat());
    failing.clear();
    await pass(20);
    assert.deepEqual(
      sent.map(({ Manager }) => Manager === 'node1'),
      [true, false],
    );
    assert.deepEqual(news(), ['+web', '+web']);
  });

  it('sends nothing for elections and restarts', async () => {
    await form(3, 'ops');
    for (const seat of group.seats) group.kill(seat);
    for (const seat of group.seats) {
      await resume(seat);
      await pass(20);
    }
    group.kill(leaderSeat());
    await pass(70);
    assert.deepEqual(news(), []);
  });

  it('announces the loss and the recovery of the quorum once each, even across restarts, from the data on disk', async () => {
    await form(3, 'ops');
    await pass(1);
    const [first, second, third] = group.seats as [GroupSeat, GroupSeat, GroupSeat];
    for (const seat of group.seats) group.kill(seat);
    await resume(third);
    await pass(59);
    assert.deepEqual(news(), []);
    await pass(6);
    const { Kind, Cause, Remedies } = sent[0]!.Began[0]!;
    assert.equal(Kind, 'no-quorum');
    assert.match(Cause, /can't reach node1 \(10.0.0.1:2377\), node2 \(10.0.0.2:2377\), and 2 of 3/);
    assert.match(
      Remedies.join(),
      /shoal info.*only if they are permanently lost, on node3: shoal swarm init --force-new-cluster/,
    );
    assert.deepEqual(news(), ['+node/node3/no-quorum']);
    group.kill(third);
    await resume(third);
    await pass(70);
    assert.deepEqual(news(), []);
    group.kill(third);
    for (const seat of [first, second, third]) await resume(seat);
    await pass(70);
    assert.deepEqual(news(), ['-node/node3/no-quorum']);
    assert.ok(stored('ops').LastSuccess);
  });

  it('an isolated leader announces only its own loss of the quorum, and the new leader announces the cluster’s problems', async () => {
    await form(3, 'ops');
    begin('web');
    group.cut.add(leaderSeat().address);
    await pass(75);
    const own = sent.filter(({ Manager }) => Manager === 'node1').flatMap(({ Began }) => Began);
    assert.equal(own.length, 1);
    assert.match(
      own[0]!.Cause,
      /^this manager has no quorum.*Unless the other managers have their own quorum/,
    );
    assert.deepEqual(news().sort(), ['+node/node1/no-quorum', '+web']);
    group.cut.clear();
    await pass(25);
    assert.deepEqual(news(), ['-node/node1/no-quorum']);
  });
});
