import assert from 'node:assert/strict';
import { Remotes } from '../../agent/remotes.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { seededRandom } from '../simulation/effects/random.ts';
import { startNode, wireTask } from './node.ts';

const three = ['m1:2377', 'm2:2377', 'm3:2377'];

describe('an agent’s session with the managers', () => {
  it('sends heartbeats at the requested period', async () => {
    const node = await startNode();
    node.managers.heartbeatMs = 4_000;
    await node.clock.run(2_000);
    const { beats } = node.managers;
    await node.clock.run(40_000);
    assert.equal(node.managers.beats - beats, 10);
  });

  it('finds the leader through the response of another manager', async () => {
    const node = await startNode({}, three);
    node.managers.leader = 'm3:2377';
    node.managers.kill('m1:2377');
    const beganMs = node.clock.monotonicMs();
    await node.until(() => node.managers.session?.manager.address === 'm3:2377');
    assert.ok(node.clock.monotonicMs() - beganMs < 500, `took ${node.clock.monotonicMs() - beganMs} ms`);
    assert.deepEqual(
      node.agent.managers.map(({ address }) => address),
      three,
    );
  });

  it('detects within two seconds that a leader does not answer', async () => {
    const node = await startNode({}, three);
    await node.clock.run(10_000);
    const beganMs = node.clock.monotonicMs();
    node.managers.manager('m1:2377').isSilent = true;
    node.managers.leader = 'm2:2377';
    await node.until(() => node.agent.session.kind === 'connecting');
    assert.ok(node.clock.monotonicMs() - beganMs <= 2_000, `took ${node.clock.monotonicMs() - beganMs} ms`);
    await node.until(() => node.managers.session?.manager.address === 'm2:2377');
    assert.ok(node.clock.monotonicMs() - beganMs <= 2_500, `took ${node.clock.monotonicMs() - beganMs} ms`);
  });

  for (const successor of ['m1:2377', 'm3:2377']) {
    it(`tries ${successor} first when the previous leader named it as its successor`, async () => {
      const node = await startNode({}, three);
      Object.assign(node.managers, { successor, leader: 'm2:2377' });
      node.agent.leaderHint('m2:2377');
      await node.clock.run(1_000);
      node.managers.connections.length = 0;
      node.managers.leader = successor;
      node.managers.kill('m2:2377');
      await node.until(() => node.managers.session?.manager.address === successor);
      assert.deepEqual(node.managers.connections, [successor]);
    });
  }

  it('waits longer for the leader of a large cluster before it asks other managers', async () => {
    const node = await startNode({}, three);
    Object.assign(node.managers, { heartbeatMs: 40_000, timeoutFactor: 5, leader: 'm2:2377' });
    node.agent.leaderHint('m2:2377');
    await node.clock.run(1_000);
    node.managers.manager('m2:2377').isSilent = true;
    await node.clock.run(48_000);
    assert.equal(node.agent.session.kind, 'established');
    await node.clock.run(2_000);
    assert.equal(node.agent.session.kind, 'connecting');
  });

  it('switches immediately to the leader that the node’s own manager reports', async () => {
    const node = await startNode({}, three);
    node.managers.manager('m1:2377').isSilent = true;
    node.managers.leader = 'm2:2377';
    const beganMs = node.clock.monotonicMs();
    node.agent.leaderHint('m2:2377');
    await node.until(() => node.managers.session?.manager.address === 'm2:2377');
    assert.ok(node.clock.monotonicMs() - beganMs < 10);
  });

  it('waits for an elected manager that is not ready yet, but not for a manager that does not respond at all', async () => {
    const node = await startNode({}, three);
    node.managers.manager('m1:2377').isSilent = true;
    node.managers.manager('m2:2377').isTakingOver = true;
    node.managers.leader = 'm2:2377';
    node.managers.connections.length = 0;
    node.agent.leaderHint('m2:2377');
    await node.clock.run(500);
    node.managers.manager('m2:2377').isTakingOver = false;
    await node.clock.run(900);
    assert.equal(node.managers.session?.manager.address, 'm2:2377');
    assert.deepEqual([...new Set(node.managers.connections)], ['m2:2377']);
  });

  it('waits one second for an unresponsive manager, and longer on each further attempt', async () => {
    const node = await startNode({}, three);
    for (const { address } of node.managers.managers) node.managers.manager(address).isSilent = true;
    node.managers.connections.length = 0;
    await node.until(() => node.agent.session.kind === 'connecting');
    await node.clock.run(2_000);
    assert.ok(node.managers.connections.length >= 2, `${node.managers.connections.length} attempts`);
    await node.clock.run(20_000);
    node.managers.connections.length = 0;
    await node.clock.run(60_000);
    assert.ok(node.managers.connections.length <= 12, `${node.managers.connections.length} attempts`);
  });

  it('stays connected to a busy leader while asking other managers who leads', async () => {
    const node = await startNode({}, three);
    const session = node.managers.session;
    node.managers.manager('m1:2377').isBusy = true;
    node.managers.connections.length = 0;
    await node.clock.run(7_000);
    assert.deepEqual(node.agent.session, { kind: 'connecting', reason: 'm1:2377 does not answer' });
    const asked = node.managers.connections.splice(0);
    assert.ok(asked.length >= 2 && asked.length <= 6, `${asked.length} managers asked`);
    assert.ok(!asked.includes('m1:2377'), 'which would make it busier');
    node.managers.manager('m1:2377').isBusy = false;
    await node.clock.run(5_000);
    assert.equal(node.agent.session.kind, 'established');
    assert.equal(node.managers.session, session);
    assert.deepEqual(node.managers.connections, []);
  });

  it('waits twelve seconds when the only manager is busy', async () => {
    const node = await startNode();
    const session = node.managers.session;
    node.managers.manager('m1:2377').isBusy = true;
    node.managers.connections.length = 0;
    await node.clock.run(12_000);
    assert.deepEqual(node.managers.connections, []);
    node.managers.manager('m1:2377').isBusy = false;
    await node.clock.run(100);
    assert.equal(node.managers.session, session);
    node.managers.manager('m1:2377').isBusy = true;
    await node.clock.run(16_000);
    assert.deepEqual(node.managers.connections, ['m1:2377'], 'its host may have lost the connection');
    assert.notEqual(node.managers.session, session);
  });

  it('retries for ever, first quickly, then every one or two seconds', async () => {
    const node = await startNode();
    node.managers.kill('m1:2377');
    node.managers.connections.length = 0;
    await node.clock.run(1_000);
    assert.ok(node.managers.connections.length >= 3);
    node.managers.connections.length = 0;
    await node.clock.run(60_000);
    const { length } = node.managers.connections;
    assert.ok(length >= 30 && length <= 90, `${length} attempts in a minute`);
    node.managers.manager('m1:2377').isAlive = true;
    await node.until(() => node.agent.session.kind === 'established');
  });

  it('opens a new session when the manager no longer knows the current session', async () => {
    const node = await startNode();
    node.managers.endSession(new ShoalError('not-found', 'no such session'));
    await node.until(() => node.agent.session.kind === 'established');
    assert.equal(node.managers.session?.id, 'session-2');
  });

  it('requests all assignments again when a message is missing', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    await node.untilState('t1', 'RUNNING');
    node.managers.skipRevision();
    node.managers.assign(wireTask('t2'));
    await node.untilState('t2', 'RUNNING');
    assert.equal(node.managers.connections.length, 1);
    assert.equal((await node.engine.list({})).length, 2);
  });

  it('removes tasks that are missing from a complete set of assignments', async () => {
    const node = await startNode();
    node.managers.assign(wireTask('t1'));
    node.managers.assign(wireTask('t2'));
    await node.untilState('t2', 'RUNNING');
    node.managers.unassignSilently('t1');
    node.managers.kill('m1:2377');
    node.managers.manager('m1:2377').isAlive = true;
    await node.clock.run(5_000);
    assert.deepEqual(
      (await node.engine.list({})).map(({ name }) => name),
      ['web.1.t2'],
    );
  });

  it('repeats reports until they are acknowledged, with the newest status of each task', async () => {
    const node = await startNode();
    node.managers.refusesReports = true;
    node.managers.assign(wireTask('t1'));
    await node.clock.run(5_000);
    assert.deepEqual(node.managers.reports, []);
    node.managers.refusesReports = false;
    await node.untilState('t1', 'RUNNING');
    assert.deepEqual(node.managers.states('t1'), ['RUNNING']);
  });

  it('passes session messages to listeners, and replays the last message to listeners that are added later', async () => {
    const node = await startNode();
    const roles: (string | undefined)[] = [];
    const off = node.agent.onSessionMessage((message) => roles.push(message.node?.spec?.desired_role));
    node.managers.session!.handlers.onMessage({ node: { spec: { desired_role: 'MANAGER' } } });
    off();
    node.managers.session!.handlers.onMessage({ node: { spec: { desired_role: 'WORKER' } } });
    assert.deepEqual(roles, [undefined, 'MANAGER']);
  });

  it('remembers the managers’ addresses after a restart', async () => {
    const node = await startNode({}, three);
    node.managers.kill('m1:2377');
    node.managers.leader = 'm2:2377';
    await node.restart();
    await node.until(() => node.agent.session.kind === 'established');
    assert.equal(node.managers.session?.manager.address, 'm2:2377');
  });
});

describe('the addresses of managers', () => {
  it('include the newest list of managers, the reported leader, and earlier lists', () => {
    const remotes = new Remotes(seededRandom(5), ['a:1']);
    remotes.replace([{ nodeId: 'b', address: 'b:1', weight: 1 }]);
    assert.deepEqual(remotes.addresses(), ['b:1', 'a:1']);
    remotes.hint('c:1');
    assert.equal(remotes.pick(), 'c:1');
    assert.deepEqual(remotes.addresses(), ['b:1', 'c:1', 'a:1'], 'also once the hint was followed');
  });

  it('are chosen by weight among the managers with the fewest failures', () => {
    const remotes = new Remotes(seededRandom(5), ['a:1']);
    assert.equal(remotes.pick(), 'a:1');
    remotes.replace([
      { nodeId: 'a', address: 'a:1', weight: 1 },
      { nodeId: 'b', address: 'b:1', weight: 9 },
    ]);
    const drawn = Array.from({ length: 200 }, () => remotes.pick());
    const count = drawn.filter((address) => address === 'b:1').length;
    assert.ok(count > 150 && count < 200, `${count} of 200`);
    remotes.failed('b:1');
    assert.deepEqual(new Set(Array.from({ length: 20 }, () => remotes.pick())), new Set(['a:1']));
    remotes.failed('a:1');
    remotes.failed('a:1');
    assert.equal(remotes.pick(), 'b:1');
    remotes.hint('c:1');
    assert.equal(remotes.pick(), 'c:1');
    assert.equal(remotes.pick(), 'b:1');
  });

  it('include managers from earlier lists when all managers in the newest list fail', () => {
    const remotes = new Remotes(seededRandom(5), ['old:1']);
    remotes.replace([{ nodeId: 'a', address: 'a:1', weight: 1 }]);
    const picked: (string | undefined)[] = [];
    for (let round = 0; round < 5; round += 1) {
      const address = remotes.pick();
      picked.push(address);
      remotes.failed(address!);
    }
    assert.deepEqual(picked, ['a:1', 'a:1', 'a:1', 'old:1', 'old:1']);
    assert.deepEqual(
      remotes.list().map(({ address }) => address),
      ['a:1'],
    );
  });

  it('are empty when no address was given', () => {
    assert.equal(new Remotes(seededRandom(5), []).pick(), undefined);
  });
});
