/**
 * Upgrades a cluster from the previous release host by host, by the steps of docs/upgrade.md, while a service answers
 * requests, tasks look up names and clients change the cluster. The cluster has users, a secret and autolock. No request and no change may fail, and no container may be restarted.
 */

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { latestFeatureVersion } from '../../../manager/model/feature-version.ts';
import type { InspectedVolume } from '../../../proto/api/volumes.ts';
import { daemonVersionLabel } from '../../../proto/objects/node-labels.ts';
import type { Cluster, Config } from '../../../proto/objects/objects.ts';
import { makeRequest } from '../../../proto/pki/x509.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { type LoadResult, startLoad } from '../clients/http-load.ts';
import { httpServer } from '../clients/http-server.ts';
import { SteadyWriter } from '../clients/steady-writer.ts';
import {
  clientOf,
  containerFingerprint,
  formCluster,
  isReady,
  leaderHost,
  nodesSeenBy,
  runningTasks,
} from '../cluster.ts';
import { realImage } from '../images/real-images.ts';
import { Lab, type LabHost, labMissing, type Output, repositoryRoot, waitFor } from '../lab.ts';
import { create, runInContainer, waitForRunning } from '../requests.ts';
import { buildRelease, previousVersion } from './previous-release.ts';

const replicas = 10;
const requestsPerSecond = 40;
const keptConnections = 8;
const boundMs = 90_000;
const snapshotInterval = 50;
const password = 'stored by the previous release';
/** A task on each node that looks up a service and an external name five times a second, and logs each result. */
const lookingUp = [
  ...[
    '--mode',
    'global',
    '--network',
    'app',
    '--secret',
    'password',
    '--init',
    'glibc-client:lab',
    'sh',
    '-c',
  ],
  'while :; do resolve web >/dev/null && resolve outside.test >/dev/null && echo found || date -u >&2; sleep 0.2; done',
];

describe('lab: an upgrade from the previous release', function () {
  this.timeout(600_000);
  let lab: Lab;
  let previous: string;
  let managers: LabHost[];
  let unlockKey: string;
  let writers: SteadyWriter[];
  /** Has a host once for each replacement of its DNS process. */
  const dnsReplacements: LabHost[] = [];

  before(async function () {
    const missing = labMissing();
    if (missing) return this.skip();
    previous = await buildRelease(previousVersion);
    lab = await Lab.up(5, 'shoal-lab-upgrade');
    await lab.setName('outside.test', '192.0.2.80');
    await lab.script('image', 'glibc-client:lab', await realImage('glibc-client'));
    for (const host of lab.hosts) host.release = previous;
    managers = lab.hosts.slice(0, 3);
    await formCluster(lab, managers.length);
    const first = lab.host(1);
    // A longer heartbeat period keeps nodes from being marked down while other tests load the machine.
    await first.shoal('swarm', 'update', '--dispatcher-heartbeat', '5s');
    await first.shoal('network', 'create', '-d', 'overlay', 'app');
    await sendSnapshots(first);
    await first.shoal('swarm', 'update', '--autolock');
    unlockKey = (await first.shoal('swarm', 'unlock-key', '-q')).stdout;
    await first.shoalWithInput(password, 'secret', 'create', 'password', '-');
    await createUser(first, 'before');
    await first.shoal(
      ...['service', 'create', '--name', 'web', '--replicas', String(replicas), '--publish', '8080:80'],
      ...['--network', 'app', '--detach', ...httpServer.flags, 'busybox:lab', ...httpServer.command],
    );
    await waitFor(`${replicas} tasks`, boundMs, async () => {
      return (await runningTasks(first, 'web')).length === replicas;
    });
    await create(first, 'early', ...lookingUp);
    await waitForRunning(first, 'early', lab.hosts.length);
    await create(
      first,
      'db',
      '--mount',
      'source=data,target=/data',
      '--init',
      'busybox:lab',
      'sleep',
      '9999',
    );
    await waitForRunning(first, 'db', 1);
  });

  after(async () => {
    await lab?.down();
  });

  /** Shortens the managers' logs so much that a manager that was down briefly needs a snapshot. */
  async function sendSnapshots(manager: LabHost): Promise<void> {
    const { Spec, Version } = await clientOf(manager).get<Cluster>('/swarm');
    const Raft = { ...Spec.Raft, SnapshotInterval: snapshotInterval, LogEntriesForSlowFollowers: 5 };
    await clientOf(manager).post('/swarm/update', { ...Spec, Raft }, { version: String(Version.Index) });
  }

  async function createUser(manager: LabHost, Name: string): Promise<void> {
    const { requestPem } = await makeRequest();
    await clientOf(manager).post('/users/create', { Name, Role: 'view', Request: requestPem });
  }

  const usersAt = async (manager: LabHost): Promise<string[]> =>
    (await clientOf(manager).get<{ Name: string }[]>('/users')).map(({ Name }) => Name);

  const featureVersionAt = async (manager: LabHost): Promise<number> =>
    (await clientOf(manager).get<Cluster>('/swarm')).FeatureVersion ?? 1;

  const snapshotsTaken = (host: LabHost): number =>
    readFileSync(host.logPath, 'utf8').split('from a snapshot of the leader').length - 1;

  const dnsProcessesOf = async (host: LabHost): Promise<string> =>
    (await host.exec('sh', '-c', 'grep -l "shoal-name[s]" /proc/[0-9]*/cmdline || true')).stdout;

  const leading = (): Promise<LabHost> => waitFor('a leader', boundMs, () => leaderHost(lab, managers[0]!));

  /**
   * Stops a manager, and waits until it has missed so many changes that it needs a snapshot. The writers speed up only during this wait. If they were
   * always fast, a slow machine would collect so many configs that a snapshot would exceed the time limit for a change.
   */
  async function stopUntilSnapshot(manager: LabHost): Promise<void> {
    const changes = () => writers.reduce((sum, { made }) => sum + made.length, 0);
    const waitForChanges = (count: number) => {
      const wanted = changes() + count;
      return waitFor(`${count} more changes`, boundMs, () => changes() >= wanted);
    };
    for (const writer of writers) writer.isFast = true;
    await waitForChanges(10);
    await manager.killShoald('SIGTERM');
    await waitForChanges(snapshotInterval + 10);
    for (const writer of writers) writer.isFast = false;
  }

  /** Installs another release on a host by the steps of docs/upgrade.md. Returns the release that the leader runs afterwards. */
  async function install(release: string, host: LabHost): Promise<string> {
    const observer = managers.includes(host) ? host : managers[0]!;
    const dnsProcesses = await dnsProcessesOf(host);
    assert.match(dnsProcesses, /^\/proc\/\d+\/cmdline\n$/);
    const isOtherRelease = host.release !== release;
    if (isOtherRelease) dnsReplacements.push(host);
    host.release = release;
    if (host === observer) {
      // Runs one release's shoal command against the other release's shoald.
      assert.match((await host.shoal('node', 'ls')).stdout, /Leader/);
      assert.match((await host.shoal('service', 'ps', 'web')).stdout, /web\.1 .* Running/);
    }
    await (host === observer ? stopUntilSnapshot(host) : host.killShoald('SIGTERM'));
    await host.startShoald();
    if (host === observer) await host.shoalWithInput(unlockKey, 'swarm', 'unlock');
    const version = release === previous ? previousVersion : packageVersion();
    await waitFor(`${host.name} to be back, and all nodes and managers with it`, boundMs, async () => {
      const nodes = await nodesSeenBy(observer);
      const { Engine } = nodes.find(({ Description }) => Description.Hostname === host.name)!.Description;
      const reachable = nodes.filter(({ ManagerStatus }) => ManagerStatus?.Reachability === 'reachable');
      const isBack = Engine.Labels?.[daemonVersionLabel] === version;
      return isBack && nodes.every(isReady) && reachable.length === managers.length;
    });
    await waitFor('one DNS process, which is new only for another release', boundMs, async () => {
      const now = await dnsProcessesOf(host);
      return /^\S+\n$/.test(now) && (now !== dnsProcesses) === isOtherRelease;
    });
    return (await leading()).release;
  }

  async function containerOf(host: LabHost, service: string): Promise<string> {
    const filter = `label=com.docker.swarm.service.name=${service}`;
    return (await host.engine('ps', '-q', '--filter', filter)).stdout.trim();
  }

  /** What the tasks of a service have logged so far, by host. Only failed look-ups go to standard error. */
  function lookUps(service: string): Promise<Output[]> {
    return Promise.all(lab.hosts.map(async (host) => host.engine('logs', await containerOf(host, service))));
  }

  /** A look-up may fail in the moment in which a host's DNS process hands its port to that of another release. */
  function assertNamesResolved(before: readonly Output[], after: readonly Output[]): void {
    for (const [index, host] of lab.hosts.entries()) {
      const errors = after[index]!.stderr.slice(before[index]!.stderr.length);
      const failures = errors.match(/ UTC /g)?.length ?? 0;
      assert.ok(failures <= dnsReplacements.filter((one) => one === host).length, `${host.name}: ${errors}`);
    }
  }

  /** Checks that on every host the service's task resolves all tasks of web, and reaches web by its name. */
  async function reachesWeb(service: string): Promise<void> {
    for (const host of lab.hosts) {
      const container = await containerOf(host, service);
      const addresses = await runInContainer(host, container, 'resolve', 'tasks.web');
      assert.equal(addresses.trim().split('\n').length, replicas, `${service} on ${host.name}`);
      await runInContainer(host, container, 'sh', '-c', 'timeout 20 wget -q -O - http://$(resolve web)/');
    }
  }

  /** A node of the previous release would serve such a route to everyone. */
  async function assertNewFeaturesWait(upgraded: LabHost, older: LabHost): Promise<void> {
    const addAuth = ['service', 'update', '-d', '--label-add', 'shoal.route=a.test=80 auth=web:80/', 'web'];
    await assert.rejects(upgraded.shoal(...addAuth), { stderr: /auth.*upgrade/is });
    await assert.rejects(older.shoal(...addAuth), { stderr: /auth/ });
    await assert.rejects(upgraded.shoal('volume', 'copy', 'data', 'other'), { stderr: /older release/ });
  }

  it('every request and change succeeds, names keep resolving, and no container is restarted', async () => {
    const fingerprints = () => Promise.all(lab.hosts.map(containerFingerprint));
    const before = await fingerprints();
    await reachesWeb('early');
    const lookUpsBefore = await lookUps('early');
    const loads = [lab.host(2), lab.host(5)].map(({ address }) =>
      startLoad(
        [lab.scriptPath, 'exec', 'sw'],
        lab.environment,
        address,
        8080,
        requestsPerSecond,
        keptConnections,
      ),
    );
    writers = managers.map((host) => new SteadyWriter(host, managers));
    const leftOpen = () => writers.reduce((sum, writer) => sum + writer.leftOpen, 0);
    /** Returns the created configs that `host` lacks. */
    const lacking = async (host: LabHost): Promise<string[]> => {
      const made = writers.flatMap((writer) => writer.made);
      const configs = await clientOf(host).get<Config[]>('/configs');
      const known = new Set(configs.map(({ Spec }) => Spec.Name));
      return made.filter((name) => !known.has(name));
    };
    let results: LoadResult[];
    try {
      // Upgrades one worker before the managers. The other worker is upgraded after the managers.
      await install(repositoryRoot, lab.host(4));
      await reachesWeb('early');
      const last = await leading();
      const upgraded = managers.filter((host) => host !== last);
      for (const host of upgraded) {
        assert.equal(await install(repositoryRoot, host), previous, 'the previous release leads this one');
        assert.deepEqual(await lacking(host), []);
      }
      assert.equal(await install(previous, last), repositoryRoot, 'this release leads the previous one');
      // These tasks start while the hosts run a mix of both releases. One of the hosts is later downgraded to the previous release.
      await create(last, 'late', ...lookingUp);
      await waitForRunning(last, 'late', lab.hosts.length);
      await reachesWeb('late');
      assertNamesResolved(lookUpsBefore, await lookUps('early'));
      // A manager can be downgraded while another manager still runs the previous release, even if this release has written the manager's log.
      const leader = await leading();
      await assertNewFeaturesWait(leader, last);
      const returned = upgraded.find((host) => host !== leader)!;
      await createUser(returned, 'during');
      const snapshots = snapshotsTaken(returned);
      const leftOpenBefore = leftOpen();
      assert.equal(await install(previous, returned), repositoryRoot);
      assert.equal(leftOpen(), leftOpenBefore, 'this release answers what is under way before it ends');
      assert.deepEqual(await lacking(returned), []);
      assert.ok(snapshotsTaken(returned) > snapshots, 'the previous release took a snapshot of this one');
      assert.deepEqual(await usersAt(returned), ['before', 'during']);
      await reachesWeb('late');
      // When the previous release writes the cluster object, it must keep the fields that this release has stored.
      await sendSnapshots(returned);
      await install(repositoryRoot, returned);
      await install(repositoryRoot, last);
      await waitFor(
        'the latest feature version',
        boundMs,
        async () => (await featureVersionAt(last)) === latestFeatureVersion,
      );
      await createUser(last, 'after');
      for (const host of managers) assert.deepEqual(await usersAt(host), ['before', 'during', 'after']);
      // A worker of the previous release gets its secret from managers of this release.
      await last.shoal('service', 'update', '--force', '--update-parallelism', '0', 'late');
      for (const host of lab.hosts) {
        const container = await containerOf(host, 'late');
        assert.equal(
          (await runInContainer(host, container, 'cat', '/run/secrets/password')).trim(),
          password,
        );
      }
      await install(repositoryRoot, lab.host(5));
      await reachesWeb('late');
      await last.shoal('service', 'rm', 'late');
    } finally {
      results = await Promise.all(loads.map((load) => load.finish()));
      await Promise.all(writers.map((writer) => writer.stop()));
    }
    await reachesWeb('early');
    const lookUpsAfter = await lookUps('early');
    assertNamesResolved(lookUpsBefore, lookUpsAfter);
    for (const [index, { stdout }] of lookUpsAfter.entries())
      assert.ok(stdout.length > lookUpsBefore[index]!.stdout.length, 'the look-ups went on');
    for (const { failures, succeeded } of results) {
      assert.deepEqual(failures, []);
      assert.ok(succeeded > requestsPerSecond, `only ${succeeded} requests succeeded`);
    }
    for (const { failures, made } of writers) {
      assert.deepEqual(failures, []);
      assert.ok(made.length > 100, `only ${made.length} changes were made`);
    }
    for (const host of managers) assert.deepEqual(await lacking(host), []);
    await waitFor('the containers of the removed service to end', boundMs, async () =>
      (await Promise.all(lab.hosts.map((host) => containerOf(host, 'late')))).every((id) => id === ''),
    );
    const [db] = await runningTasks(managers[0]!, 'db');
    await waitFor('the record of the running task’s volume', boundMs, async () => {
      const { NodeID, Copies } = await clientOf(managers[0]!).get<InspectedVolume>('/swarm/volumes/data');
      return NodeID === db!.NodeID && Copies.map(({ Status }) => Status).join() === 'current';
    });
    assert.deepEqual(await fingerprints(), before);
    const nodes = await nodesSeenBy(managers[0]!);
    const versions = nodes.map(({ Description }) => Description.Engine.Labels?.[daemonVersionLabel]);
    assert.deepEqual(versions, Array(5).fill(packageVersion()));
  });
});
