/**
 * Tests the feature version with real daemons of 0.4.0, the last release with the previous feature version. They run on loopback with simulated engines.
 * The tests check what upgrades and backups preserve, and which errors older daemons get afterwards.
 * Each test continues from the previous test's state.
 */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync, lstatSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import {
  freePort,
  programs,
  type Result,
  runProgram,
  TestDaemon,
  waitFor,
} from '../../cli/clusters/daemon.ts';
import { safety } from '../safety.ts';
import { buildRelease } from './previous-release.ts';

const boundMs = 60_000;

describe('lab: the feature version, with daemons of release 0.4.0', function () {
  this.timeout(600_000);
  const daemons: TestDaemon[] = [];
  const apiPorts = new Map<TestDaemon, number>();
  let folder: string;
  let previous: string;
  let m1: TestDaemon;
  let m2: TestDaemon;
  let m3: TestDaemon;
  let worker: TestDaemon;
  let unlockKey: string;
  let contentsBefore: Record<string, unknown>;

  async function start(name: string, release: string): Promise<TestDaemon> {
    const daemon = await TestDaemon.create(name);
    daemons.push(daemon);
    apiPorts.set(daemon, await freePort());
    await restart(daemon, release);
    return daemon;
  }

  async function restart(daemon: TestDaemon, release: string): Promise<void> {
    await daemon.end();
    daemon.programs = release;
    await daemon.run(['--host', `tcp://127.0.0.1:${apiPorts.get(daemon)}`]);
  }

  async function upgrade(manager: TestDaemon): Promise<void> {
    await restart(manager, programs);
    const { status, stderr } = await manager.shoalWith(unlockKey, 'swarm', 'unlock');
    assert.equal(status, 0, stderr);
    await waitFor(
      `${manager.name} to follow`,
      boundMs,
      async () => (await manager.shoal('node', 'ls')).status === 0,
    );
  }

  async function joinAs(role: string, daemon: TestDaemon): Promise<Result> {
    return daemon.shoal(
      'swarm',
      'join',
      '--token',
      await m1.out('swarm', 'join-token', '-q', role),
      m1.address,
    );
  }

  async function createUser(manager: TestDaemon, name: string, ...rights: string[]): Promise<void> {
    const archive = join(folder, `${name}.tar`);
    await manager.out('user', 'create', name, ...rights, '-o', archive);
    mkdirSync(join(folder, name));
    execFileSync('tar', ['-xf', archive, '-C', join(folder, name), '--strip-components=2', 'tls']);
  }

  const shoalAs = (user: string, manager: TestDaemon, ...args: string[]) =>
    runProgram('shoal', ['-H', `tcp://127.0.0.1:${apiPorts.get(manager)}`, ...args], {
      env: { SHOAL_CERT_PATH: join(folder, user) },
    });

  const backup = (daemon: TestDaemon, verb: string, name: string) =>
    daemon.shoal('backup', verb, '--key-file', join(folder, 'key'), join(folder, `${name}.backup`));

  const featureVersion = async (manager: TestDaemon) =>
    /Feature Version: (\d+)/.exec(await manager.out('info'))?.[1];

  /** Returns the objects that an upgrade and a restore must preserve. */
  async function contentsOf(manager: TestDaemon): Promise<Record<string, unknown>> {
    const listed = execFileSync('curl', ['-s', '--unix-socket', manager.socket, 'http://shoal/users']);
    const users = JSON.parse(String(listed)) as { Name: string }[];
    assert.ok(users.length >= 2);
    const json = async (...args: string[]) => JSON.parse(await manager.out(...args)) as unknown;
    return {
      users: users.filter(({ Name }) => Name === 'ci' || Name === 'viewer'),
      secret: await json('secret', 'inspect', 'shop_key'),
      config: await json('config', 'inspect', 'settings'),
      service: await json('service', 'inspect', '-f', '{{json .Spec}}', 'shop_web'),
      unlockKey: await manager.out('swarm', 'unlock-key', '-q'),
    };
  }

  /** Checks that certificates from release 0.4.0 keep their rights. */
  async function checkRights(manager: TestDaemon): Promise<void> {
    assert.equal(
      (await shoalAs('ci', manager, 'service', 'ls', '--format', '{{.Name}}')).stdout,
      'shop_web\n',
    );
    assert.match((await shoalAs('viewer', manager, 'service', 'rm', 'shop_web')).stderr, /has the role view/);
  }

  before(async () => {
    folder = mkdtempSync(join(tmpdir(), 'shoal-previous-'));
    previous = join(await buildRelease('0.4.0'), 'dist', 'cli');
    [m1, m2, m3, worker] = await Promise.all([
      start('m1', previous),
      start('m2', previous),
      start('m3', previous),
      start('worker', previous),
    ]);
    await m1.out('swarm', 'init', '--autolock', '--dispatcher-heartbeat', '5s');
    unlockKey = await m1.out('swarm', 'unlock-key', '-q');
    writeFileSync(join(folder, 'key'), unlockKey);
    for (const daemon of [m2, m3, worker]) {
      const { status, stderr } = await joinAs(daemon === worker ? 'worker' : 'manager', daemon);
      assert.equal(status, 0, stderr);
    }
    const inShop = ['--label', 'com.docker.stack.namespace=shop'];
    await m1.shoalWith('swordfish', 'secret', 'create', ...inShop, 'shop_key', '-');
    await m1.shoalWith('debug = false', 'config', 'create', 'settings', '-');
    await m1.out('service', 'create', '-d', '--name', 'shop_web', ...inShop, '--secret', 'shop_key', 'nginx');
    await m1.out('service', 'create', '-d', '--name', 'other', 'nginx');
    await createUser(m1, 'ci', '--role', 'deploy', '--stack', 'shop', '--grant', 'bind-mounts');
    await createUser(m1, 'viewer', '--role', 'view');
    await createUser(m1, 'leaver', '--role', 'admin');
    await m1.out('backup', 'create', join(folder, 'before.backup'));
    contentsBefore = await contentsOf(m1);
  });

  after(async () => {
    for (const daemon of daemons) await daemon.destroy();
    if (folder) rmSync(folder, { recursive: true, force: true });
  });

  it('stays at 3 while a manager runs release 0.4.0, and both releases can change users', async () => {
    await upgrade(m1);
    await upgrade(m2);
    await createUser(m1, 'by-new', '--role', 'view');
    await createUser(m3, 'by-old', '--role', 'view');
    await m2.out('user', 'rm', 'leaver');
    assert.equal((await shoalAs('by-new', m3, 'node', 'ls')).status, 0);
    assert.equal((await shoalAs('by-old', m1, 'node', 'ls')).status, 0);
    assert.match((await shoalAs('leaver', m3, 'node', 'ls')).stderr, /is not accepted/);
    assert.equal(await featureVersion(m1), '3');
  });

  it('rises when the last manager is upgraded, and no object is lost', async () => {
    await m3.end();
    cpSync(m3.dataDir, join(folder, 'older-data'), {
      recursive: true,
      filter: (path) => !lstatSync(path).isSocket(),
    });
    await upgrade(m3);
    await waitFor('feature version 4', boundMs, async () => (await featureVersion(m3)) === '4');
    for (const manager of [m1, m3]) safety.deepEqual(await contentsOf(manager), contentsBefore);
    await checkRights(m2);
    assert.match((await shoalAs('leaver', m3, 'node', 'ls')).stderr, /is not accepted/);
    await m1.out('user', 'rm', 'by-old');
    assert.match((await shoalAs('by-old', m2, 'node', 'ls')).stderr, /is not accepted/);
    const audit = await m3.out('audit', '-n', '100');
    for (const line of [/create user ci/, /remove user leaver/, /remove user by-old/])
      assert.match(audit, line);
    await m2.out('backup', 'create', join(folder, 'after.backup'));
  });

  it('after the version has risen, a node of release 0.4.0 can join as a worker but not as a manager', async () => {
    const refusal = /runs Shoal 0\.4\.0, but the managers of this cluster need Shoal 0\.5\.0 or newer/;
    assert.match((await m1.shoal('node', 'promote', 'worker')).stderr, refusal);
    assert.match((await m1.shoal('node', 'promote', 'worker', '--demote', 'm3')).stderr, refusal);
    const late = await start('late', previous);
    assert.match((await joinAs('manager', late)).stderr, refusal);
    assert.equal((await m1.out('node', 'ls', '-q')).split('\n').length, 4, 'the attempt left no node');
    assert.equal((await joinAs('worker', late)).status, 0);
    await late.end();
  });

  it('release 0.4.0 refuses an upgraded manager’s data directory, and does not damage it', async () => {
    const said = await restart(m3, previous).then(
      async () => (await m3.shoalWith(unlockKey, 'swarm', 'unlock')).stderr + m3.log,
      (error: Error) => error.message,
    );
    assert.match(said, /data-keys has format 4, and this shoald reads formats up to 3/);
    await upgrade(m3);
    safety.deepEqual(await contentsOf(m3), contentsBefore);
  });

  it('a manager that was reset to release 0.4.0 is rejected, and all managers report the reason', async () => {
    await m3.end();
    rmSync(m3.dataDir, { recursive: true });
    cpSync(join(folder, 'older-data'), m3.dataDir, { recursive: true });
    await restart(m3, previous);
    await m3.shoalWith(unlockKey, 'swarm', 'unlock');
    const warning = /can.t talk to m3: it runs Shoal 0\.4\.0, .* needs version 4 in this cluster: upgrade it/;
    await waitFor('the warning', boundMs, async () => warning.test((await m1.shoal('node', 'ls')).stderr));
    assert.match(m3.log, /upgrade the managers that run 0\.4\.0/);
    for (const daemon of [m1, m2, m3, worker]) await daemon.end();
  });

  for (const [name, users] of [
    ['before', 'ci, viewer, leaver'],
    ['after', 'ci, viewer, by-new'],
  ] as const) {
    it(`the backup from ${name} the upgrade passes verification and is restored completely`, async () => {
      const restored = await start(`restored-${name}`, programs);
      const verified = await backup(restored, 'verify', name);
      assert.equal(verified.status, 0, verified.stderr);
      assert.match(verified.stdout, new RegExp(`Users: +3 \\(${users}\\)`));
      const { status, stderr } = await backup(restored, 'restore', name);
      assert.equal(status, 0, stderr);
      await waitFor('feature version 4', boundMs, async () => (await featureVersion(restored)) === '4');
      safety.deepEqual(await contentsOf(restored), contentsBefore);
      await checkRights(restored);
      await restored.end();
    });
  }

  it('a manager can be downgraded with the backup, by the steps of docs/upgrade.md', async () => {
    await restart(m1, programs);
    await m1.out('swarm', 'leave', '--force');
    await restart(m1, previous);
    const { status, stderr } = await backup(m1, 'restore', 'before');
    assert.equal(status, 0, stderr);
    safety.deepEqual(await contentsOf(m1), contentsBefore);
  });

  it('release 0.4.0 refuses a newer backup, and says that a newer release is needed', async () => {
    const { stderr } = await backup(worker, 'verify', 'after');
    assert.match(
      stderr,
      /the backup has format 2, but this version reads only format 1: use the version that wrote it/,
    );
  });
});
