/**
 * Upgrades a cluster from the previous release host by host, by the steps of docs/upgrade.md, while a service answers
 * requests and clients change the cluster. No request and no change may fail, and no container may be restarted.
 */
import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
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
import { Lab, type LabHost, labMissing, repositoryRoot, waitFor } from '../lab.ts';
import { buildPreviousRelease } from './previous-release.ts';

const replicas = 10;
const requestsPerSecond = 40;
const keptConnections = 8;
const boundMs = 90_000;

describe('lab: an upgrade from the previous release', function () {
  this.timeout(600_000);
  let lab: Lab;
  let folder: string | undefined;
  let previous: string;
  let managers: LabHost[];

  before(async function () {
    const missing = labMissing();
    if (missing) return this.skip();
    folder = mkdtempSync(join(tmpdir(), 'shoal-previous-'));
    previous = await buildPreviousRelease(join(folder, 'release'));
    lab = await Lab.up(5, 'shoal-lab-upgrade');
    // Nodes of 0.2.0 answer the DNS queries of their tasks only where the firewall lets them in.
    await lab.allow('53/udp', 53);
    for (const host of lab.hosts) host.release = previous;
    managers = lab.hosts.slice(0, 3);
    await formCluster(lab, managers.length);
    const first = lab.host(1);
    // The first step, because agents of the previous release don't announce their restart.
    await first.shoal('swarm', 'update', '--dispatcher-heartbeat', '30s');
    await sendSnapshots(first);
    await first.shoal(
      ...['service', 'create', '--name', 'web', '--replicas', String(replicas), '--publish', '8080:80'],
      ...['--detach', ...httpServer.flags, 'busybox:lab', ...httpServer.command],
    );
    await waitFor(`${replicas} tasks`, boundMs, async () => {
      return (await runningTasks(first, 'web')).length === replicas;
    });
  });

  after(async () => {
    await lab?.down();
    if (folder !== undefined) rmSync(folder, { recursive: true, force: true });
  });

  /** Makes the managers keep so little of their log that a manager that was down for a moment gets a snapshot. */
  async function sendSnapshots(manager: LabHost): Promise<void> {
    const { Spec, Version } = await clientOf(manager).get<Cluster>('/swarm');
    const Raft = { ...Spec.Raft, SnapshotInterval: 50, LogEntriesForSlowFollowers: 5 };
    await clientOf(manager).post('/swarm/update', { ...Spec, Raft }, { version: String(Version.Index) });
  }

  const snapshotsTaken = (host: LabHost): number =>
    readFileSync(host.logPath, 'utf8').split('from a snapshot of the leader').length - 1;

  const leading = (): Promise<LabHost> => waitFor('a leader', boundMs, () => leaderHost(lab, managers[0]!));

  /**
   * Installs another release on a host by the steps of docs/upgrade.md, and returns the release of the leader after
   * that.
   */
  async function install(release: string, host: LabHost): Promise<string> {
    const observer = managers.includes(host) ? host : managers[0]!;
    host.release = release;
    if (host === observer) {
      // The shoal command of one release with the shoald of the other.
      assert.match((await host.shoal('node', 'ls')).stdout, /Leader/);
      assert.match((await host.shoal('service', 'ps', 'web')).stdout, /web\.1 .* Running/);
    }
    await host.killShoald('SIGTERM');
    await host.startShoald();
    const version = release === previous ? undefined : packageVersion();
    await waitFor(`${host.name} to be back, and all nodes and managers with it`, boundMs, async () => {
      const nodes = await nodesSeenBy(observer);
      const { Engine } = nodes.find(({ Description }) => Description.Hostname === host.name)!.Description;
      const reachable = nodes.filter(({ ManagerStatus }) => ManagerStatus?.Reachability === 'reachable');
      const isBack = Engine.Labels?.[daemonVersionLabel] === version;
      return isBack && nodes.every(isReady) && reachable.length === managers.length;
    });
    return (await leading()).release;
  }

  it('no request and no change fails, and no container is restarted', async () => {
    const fingerprints = () => Promise.all(lab.hosts.map(containerFingerprint));
    const before = await fingerprints();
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
    const writers = managers.map((host) => new SteadyWriter(host, managers));
    const leftOpen = () => writers.reduce((sum, writer) => sum + writer.leftOpen, 0);
    /** Configs that were created and that `host` lacks. */
    const lacking = async (host: LabHost): Promise<string[]> => {
      const made = writers.flatMap((writer) => writer.made);
      const configs = await clientOf(host).get<Config[]>('/configs');
      const known = new Set(configs.map(({ Spec }) => Spec.Name));
      return made.filter((name) => !known.has(name));
    };
    let results: LoadResult[];
    try {
      // An agent of this release with managers of the previous one. The other worker has the opposite combination.
      await install(repositoryRoot, lab.host(4));
      const leaders: string[] = [];
      let last = managers[0]!;
      for (const waiting = new Set(managers); waiting.size > 0; waiting.delete(last)) {
        const leader = await leading();
        last = [...waiting].find((host) => host !== leader) ?? leader;
        leaders.push(await install(repositoryRoot, last));
        assert.deepEqual(await lacking(last), []);
      }
      assert.equal(leaders[0], previous, 'the previous release led this one');
      // The way back, to a log that this release wrote, under a leader of this release.
      const { requestPem } = await makeRequest();
      await clientOf(last).post('/users/create', { Name: 'ci', Role: 'view', Request: requestPem });
      const snapshots = snapshotsTaken(last);
      const leftOpenBefore = leftOpen();
      assert.equal(await install(previous, last), repositoryRoot, 'this release leads the previous one');
      assert.equal(leftOpen(), leftOpenBefore, 'this release answers what is under way before it ends');
      assert.deepEqual(await lacking(last), []);
      assert.ok(snapshotsTaken(last) > snapshots, 'the previous release took a snapshot of this one');
      // The previous release writes the cluster's object, whose users it does not know.
      await sendSnapshots(last);
      await install(repositoryRoot, last);
      assert.match((await last.shoal('user', 'ls')).stdout, /^ci +view/m);
      await install(repositoryRoot, lab.host(5));
      await last.shoal('swarm', 'update', '--dispatcher-heartbeat', '1s');
    } finally {
      results = await Promise.all(loads.map((load) => load.finish()));
      await Promise.all(writers.map((writer) => writer.stop()));
    }
    for (const { failures, succeeded } of results) {
      assert.deepEqual(failures, []);
      assert.ok(succeeded > requestsPerSecond, `only ${succeeded} requests succeeded`);
    }
    for (const { failures, made } of writers) {
      assert.deepEqual(failures, []);
      assert.ok(made.length > 100, `only ${made.length} changes were made`);
    }
    for (const host of managers) assert.deepEqual(await lacking(host), []);
    assert.deepEqual(await fingerprints(), before);
    const nodes = await nodesSeenBy(managers[0]!);
    const versions = nodes.map(({ Description }) => Description.Engine.Labels?.[daemonVersionLabel]);
    assert.deepEqual(versions, Array(5).fill(packageVersion()));
  });
});
