/**
 * Tests the point of no return of an upgrade, with real daemons of the previous release on loopback and with simulated engines. Each test continues
 * from the previous test's state.
 */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { latestFeatureVersion } from '../../../manager/model/feature-version.ts';
import { programs, type Result, TestDaemon, waitFor } from '../../cli/clusters/daemon.ts';
import { safety } from '../safety.ts';
import { buildRelease, previousVersion } from './previous-release.ts';

const boundMs = 60_000;

describe('lab: the feature version, with daemons of the previous release', function () {
  this.timeout(600_000);
  const daemons: TestDaemon[] = [];
  let previous: string;
  let m1: TestDaemon;
  let m2: TestDaemon;
  let worker: TestDaemon;
  let unlockKey: string;
  let contentsBefore: unknown;

  async function start(name: string, release: string): Promise<TestDaemon> {
    const daemon = await TestDaemon.create(name);
    daemons.push(daemon);
    await restart(daemon, release);
    return daemon;
  }

  async function restart(daemon: TestDaemon, release: string): Promise<void> {
    await daemon.end();
    daemon.programs = release;
    await daemon.run([]);
  }

  async function upgrade(manager: TestDaemon): Promise<void> {
    await restart(manager, programs);
    succeeded(await manager.shoalWith(unlockKey, 'swarm', 'unlock'));
    await waitFor('a leader', boundMs, async () => (await manager.shoal('node', 'ls')).status === 0);
  }

  async function joinAs(role: string, daemon: TestDaemon): Promise<Result> {
    const token = await m1.out('swarm', 'join-token', '-q', role);
    return daemon.shoal('swarm', 'join', '--token', token, m1.address);
  }

  const succeeded = ({ status, stderr }: Result) => assert.equal(status, 0, stderr);
  const fileNamed = (name: string) => join(worker.dataDir, name);
  const restoreBackup = (daemon: TestDaemon) =>
    daemon.shoal('backup', 'restore', '--key-file', fileNamed('key'), fileNamed('before.backup'));
  const featureVersion = async (manager: TestDaemon) =>
    Number(/Feature Version: (\d+)/.exec(await manager.out('info'))?.[1]);
  const waitForLatestVersion = (manager: TestDaemon) =>
    waitFor(
      'the latest version',
      boundMs,
      async () => (await featureVersion(manager)) === latestFeatureVersion,
    );

  /** Returns what an upgrade and a restore must preserve. */
  async function contentsOf(manager: TestDaemon): Promise<unknown> {
    const json = async (...args: string[]) => JSON.parse(await manager.out(...args)) as unknown;
    return {
      users: await manager.out('user', 'ls', '-q'),
      secret: await json('secret', 'inspect', 'key'),
      service: await json('service', 'inspect', '-f', '{{json .Spec}}', 'web'),
      unlockKey: await manager.out('swarm', 'unlock-key', '-q'),
    };
  }

  before(async () => {
    previous = join(await buildRelease(previousVersion), 'dist', 'cli');
    [m1, m2, worker] = await Promise.all([
      start('m1', previous),
      start('m2', previous),
      start('worker', previous),
    ]);
    await m1.out('swarm', 'init', '--autolock', '--dispatcher-heartbeat', '5s');
    unlockKey = await m1.out('swarm', 'unlock-key', '-q');
    writeFileSync(fileNamed('key'), unlockKey);
    succeeded(await joinAs('manager', m2));
    succeeded(await m1.shoalWith('swordfish', 'secret', 'create', 'key', '-'));
    await m1.out('service', 'create', '-d', '--name', 'web', '--secret', 'key', 'nginx');
    await m1.out('user', 'create', 'viewer', '--role', 'view', '-o', fileNamed('viewer.tar'));
    await m1.out('backup', 'create', fileNamed('before.backup'));
    contentsBefore = await contentsOf(m1);
  });

  after(async () => {
    for (const daemon of daemons) await daemon.destroy();
  });

  it('rises only when the last manager is upgraded, and no object is lost', async () => {
    await upgrade(m1);
    assert.equal(await featureVersion(m1), latestFeatureVersion - 1);
    await upgrade(m2);
    await waitForLatestVersion(m2);
    for (const manager of [m1, m2]) safety.deepEqual(await contentsOf(manager), contentsBefore);
  });

  it('then lets a node of the previous release be a worker, but not a manager', async () => {
    const refusal = new RegExp(`runs Shoal ${previousVersion}, but the managers of this cluster need`);
    assert.match((await joinAs('manager', worker)).stderr, refusal);
    assert.equal((await m1.out('node', 'ls', '-q')).split('\n').length, 2, 'the attempt left no node');
    succeeded(await joinAs('worker', worker));
    assert.match((await m1.shoal('node', 'promote', 'worker')).stderr, refusal);
  });

  it('makes the previous release refuse a manager’s data directory without damaging it', async () => {
    const said = await restart(m2, previous).then(
      async () => (await m2.shoalWith(unlockKey, 'swarm', 'unlock')).stderr + m2.log,
      (error: Error) => error.message,
    );
    assert.match(said, /has format \d+, and this shoald reads formats up to/);
    await upgrade(m2);
    safety.deepEqual(await contentsOf(m2), contentsBefore);
  });

  it('leaves the backup from before the upgrade to both releases, by the steps of docs/upgrade.md', async () => {
    await worker.end();
    for (const manager of [m1, m2]) await manager.out('swarm', 'leave', '--force');
    await restart(m1, previous);
    for (const manager of [m1, m2]) succeeded(await restoreBackup(manager));
    await waitForLatestVersion(m2);
    for (const manager of [m1, m2]) safety.deepEqual(await contentsOf(manager), contentsBefore);
  });
});
