/**
 * Tests a node with each file of its data directory truncated in turn. The node must either work with all of its state, or name the file and a remedy.
 * The test then applies the remedy. The files of the kernel's data plane are tested in test/lab/hosts/truncated-files.test.ts.
 */
import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { cpSync, readdirSync, rmSync, truncateSync, writeFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import type { Daemon } from '../../../../cli/daemon/daemon.ts';
import { realClock, realRandom } from '../../../../cli/runtime.ts';
import { listen } from '../../../../manager/api/listeners.ts';
import { createApi } from '../../../../manager/api/server.ts';
import { newBackupKey } from '../../../../proto/backup/backup-file.ts';
import { messageOf } from '../../../../proto/runtime/errors.ts';
import { type Log, silentLog } from '../../../../proto/runtime/runtime.ts';
import { freePort, runProgram, runShoal, TestDaemon, waitFor } from '../../clusters/daemon.ts';
import { clusterOf, Hosts } from '../../clusters/hosts.ts';
import { truncationsOf } from './truncations.ts';

const boundMs = 60_000;
const key = newBackupKey(realRandom);

interface Subject {
  readonly port: number;
  /** The user's steps after the daemon starts. */
  readonly open?: (daemon: Daemon) => Promise<void>;
  /** Resolves when the node works and has all of its state. */
  readonly works: (daemon: Daemon) => Promise<void>;
  /** Brings the node back into its cluster after the node has lost its membership. */
  readonly comeBack: (daemon: Daemon) => Promise<unknown>;
}

describe('a data directory with a truncated file', function () {
  this.timeout(900_000);
  const hosts = new Hosts();
  let logged: string[] = [];
  const note = (fields: object, message: string) => void logged.push(`${message} ${JSON.stringify(fields)}`);
  const log: Log = { ...silentLog, warn: note, error: note };

  afterEach(async () => {
    for (const port of [...hosts.running.keys()]) await hosts.stop(port);
    assert.deepEqual(hosts.failures, []);
  });
  after(async () => {
    // As root, an agent mounts a tmpfs for the secrets of its tasks.
    for (const port of hosts.engines.keys())
      spawnSync('umount', [join(hosts.folder, `${port}-run`, 'files')]);
    await hosts.close();
  });

  /** Runs client commands against a daemon inside this process. */
  async function shoal(daemon: Daemon, ...commands: string[]): Promise<void> {
    const host = `unix://${join(hosts.folder, 'api.sock')}`;
    const api = await listen(createApi(daemon), [host], { log: silentLog });
    for (const command of commands) {
      const { status, stderr } = await runShoal(['-H', host, ...command.split(' ')], {
        input: 'x',
      });
      assert.equal(status, 0, stderr);
    }
    await api.close();
  }

  const runsTask = (port: number) =>
    waitFor('a running container', boundMs, async () =>
      (await hosts.engines.get(port)!.list({})).some(({ phase }) => phase === 'running'),
    );

  /** Starts a single-manager cluster with a task, secrets and snapshots. The cluster's last change creates the secret `last`. */
  async function startManager(init = '', role = 'manager') {
    const port = await freePort();
    const daemon = await hosts.start(port);
    await shoal(
      daemon,
      `swarm init --snapshot-interval 5${init}`,
      'secret create first -',
      `service create -d --secret first --restart-delay 0s --constraint node.role==${role} nginx`,
    );
    if (role === 'manager') await runsTask(port);
    await shoal(daemon, 'secret create last -');
    const file = await buffer(await clusterOf(daemon).backup(key, 2));
    const subject: Subject = {
      port,
      async works(one) {
        await clusterOf(one).readBarrier();
        const secrets = clusterOf(one).store.list('secret');
        assert.deepEqual(secrets.map(({ Spec }) => Spec.Name).sort(), ['first', 'last']);
        await runsTask(port);
      },
      comeBack: (one) => one.restore({ file, key, Availability: 'active', awaitNodesMs: 1 }),
    };
    return { daemon, subject };
  }

  /** Starts the node. Returns why it does not work, or undefined when it has started. */
  async function start({ port, open }: Subject): Promise<string | undefined> {
    try {
      const daemon = await hosts.start(port, realClock, log);
      if (daemon.membership().kind !== 'error') await open?.(daemon);
      const membership = daemon.membership();
      if (membership.kind === 'error') return membership.message;
      return logged.find((line) => line.includes('knows no manager'));
    } catch (error) {
      return messageOf(error);
    }
  }

  /** Follows the advice in `message`. Restores the directory from `copy` if `prefersCopy` is set and the message offers a restore. */
  async function followAdvice(subject: Subject, message: string, copy: string, prefersCopy: boolean) {
    const { port } = subject;
    const dataDir = hosts.dataDir(port);
    const restart = async (change: () => void, open = subject.open): Promise<void> => {
      await hosts.stop(port);
      change();
      logged = [];
      const isOpenable = (one: Daemon) => one.membership().kind === 'locked';
      assert.equal(
        await start({ ...subject, open: async (one) => (isOpenable(one) ? open?.(one) : undefined) }),
        undefined,
      );
    };
    if (message.includes('shoal swarm join-token worker')) return subject.comeBack(hosts.running.get(port)!);
    const example = /write (\{.*\}) into it/.exec(message)?.[1]?.replaceAll('HOST:PORT', `127.0.0.1:${port}`);
    if (example) return restart(() => writeFileSync(join(dataDir, 'node.json'), example));
    assert.match(message, /restore .* from a copy/i);
    if (prefersCopy) return restart(() => cpSync(copy, dataDir, { recursive: true }));
    if (message.includes('shoal swarm leave --force')) await hosts.running.get(port)!.leave(true);
    else {
      assert.match(message, /move the data directory away and run `shoal backup restore`/);
      await restart(() => rmSync(dataDir, { recursive: true }));
    }
    return subject.comeBack(hosts.running.get(port)!);
  }

  /** Truncates each file of the data directory `copy` (by default the current data) in turn. Returns the files that needed user action. */
  async function truncateEach(subject: Subject, copy = copyOf(subject.port), within = ''): Promise<string[]> {
    const { port } = subject;
    const dataDir = hosts.dataDir(port);
    const refused = new Set<string>();
    for (const { file, bytes } of truncationsOf(join(copy, within))) {
      rmSync(dataDir, { recursive: true });
      cpSync(copy, dataDir, { recursive: true });
      truncateSync(join(dataDir, within, file), bytes);
      logged = [];
      const message = await start(subject);
      try {
        if (message !== undefined) {
          // A log without a single record counts as missing.
          const names = [basename(file), `${join(dataDir, dirname(file))} contains no Raft log`];
          assert.ok(
            names.some((name) => message.includes(name)),
            'the file is not named',
          );
          refused.add(file.replace(/-[\d-]+$/, ''));
          await followAdvice(subject, message, join(copy, within), bytes === 0);
        } else if (file.endsWith('.json')) {
          assert.ok(
            logged.some((line) => line.includes(`${file} is damaged`)),
            'the log does not name it',
          );
        }
        await subject.works(hosts.running.get(port)!);
      } catch (cause) {
        assert.fail(`${file} with ${bytes} bytes: ${messageOf(cause)}\n${[message, ...logged].join('\n')}`);
      }
      await hosts.stop(port);
    }
    return [...refused];
  }

  function copyOf(port: number): string {
    cpSync(hosts.dataDir(port), `${hosts.dataDir(port)}-copy`, { recursive: true });
    return `${hosts.dataDir(port)}-copy`;
  }

  const certificates = ['swarm-node.crt', 'swarm-node.key', 'swarm-root-ca.crt'].map(
    (name) => `certificates/${name}`,
  );
  const ofManager = [...certificates, 'node.json', 'raft/data-keys', 'raft/log'];

  it('a manager either works or names a remedy', async () => {
    const { subject } = await startManager();
    await hosts.stop(subject.port);
    const snapshots = readdirSync(hosts.raftFolder(subject.port)).filter((name) =>
      name.startsWith('snapshot'),
    );
    assert.equal(snapshots.length, 2, 'the older snapshot replaces a damaged one');
    assert.deepEqual(await truncateEach(subject), ofManager);
  });

  it('a manager with autolock either works or names a remedy', async () => {
    const { daemon, subject } = await startManager(' --autolock');
    const unlockKey = clusterOf(daemon).store.cluster()!.Private.UnlockKey!;
    await hosts.stop(subject.port);
    assert.deepEqual(await truncateEach({ ...subject, open: (one) => one.unlock(unlockKey) }), ofManager);
    await hosts.stop(subject.port);
    writeFileSync(join(hosts.dataDir(subject.port), 'raft', 'data-keys'), '');
    assert.match((await start(subject)) ?? 'it only waits to be unlocked', /raft\/data-keys .* damaged/);
  });

  it('a manager that returns to a swarm that it left either works or names a remedy', async () => {
    const { daemon, subject } = await startManager();
    await daemon.leave(true);
    await hosts.stop(subject.port);
    const copy = copyOf(subject.port);
    const kept = join('left', readdirSync(join(copy, 'left'))[0]!);
    assert.deepEqual(
      await truncateEach({ ...subject, open: (one) => one.undoLeave('') }, copy, kept),
      ofManager,
    );
  });

  it('a worker either works or names a remedy', async () => {
    const { daemon: manager, subject } = await startManager('', 'worker');
    const port = await freePort();
    const JoinToken = clusterOf(manager).store.cluster()!.JoinTokens.Worker;
    const comeBack = (one: Daemon) => one.join({ RemoteAddrs: [`127.0.0.1:${subject.port}`], JoinToken });
    await comeBack(await hosts.start(port));
    await runsTask(port);
    await hosts.stop(port);
    const refused = await truncateEach({ port, comeBack, works: () => runsTask(port) });
    assert.deepEqual(refused, ['agent/managers.json', ...certificates, 'node.json']);
  });

  it('a manager that has crashed either works or names a remedy', async () => {
    const { subject } = await startManager();
    // While the daemon runs, its disk is in the state that a crash would leave.
    const copy = copyOf(subject.port);
    await hosts.stop(subject.port);
    assert.deepEqual(await truncateEach(subject, copy), ofManager);
  });

  it('a manager starts with a truncated log after the user deletes the file that records the end of the log', async () => {
    const { subject } = await startManager();
    await hosts.stop(subject.port);
    const raft = hosts.raftFolder(subject.port);
    const { file, bytes } = truncationsOf(raft).findLast(({ file }) => file.startsWith('log-'))!;
    truncateSync(join(raft, file), bytes);
    const record = /delete (\S+) to start without the lost changes/.exec((await start(subject))!)![1]!;
    rmSync(record);
    assert.equal(await start(subject), undefined);
    await clusterOf(hosts.running.get(subject.port)!).readBarrier();
  });

  it('shoald exits with an error message, or starts when it can rebuild the file', async () => {
    const daemon = await TestDaemon.start('n1');
    try {
      await daemon.out('swarm', 'init');
      await daemon.end();
      writeFileSync(join(daemon.dataDir, 'simulated-engine.json'), '');
      await daemon.run();
      assert.match(daemon.log, /simulated-engine\.json is damaged/);
      await daemon.end();
      truncateSync(join(daemon.dataDir, 'node.json'));
      const { status, stderr } = await runProgram('shoald', daemon.flags);
      assert.equal(status, 1);
      assert.match(stderr, /node\.json is damaged \(.*\): write /);
    } finally {
      await daemon.destroy();
    }
  });
});
