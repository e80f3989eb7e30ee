/** Tests daemons that were offline so long that TLS refuses their certificates, on real ports with real TLS. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { CertificateFiles } from '../../../agent/identity/certificate-files.ts';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import { beginRotation } from '../../../manager/ca/rotation.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { Cluster, SwarmSpec } from '../../../proto/objects/objects.ts';
import { returnWithinLabel } from '../../../proto/options/cluster-settings.ts';
import { readNodeCertificate } from '../../../proto/pki/certificate.ts';
import { createChannel } from '../../../proto/rpc/grpc.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { waitFor } from '../../agent/wait.ts';
import { freePort } from './daemon.ts';
import { clusterOf, Hosts } from './hosts.ts';

const boundMs = 40_000;
const second = 1_000_000_000;
const shortSeconds = 5;
const hourSeconds = 3_600;

describe('a node whose certificate TLS refuses', function () {
  this.timeout(240_000);
  const hosts = new Hosts();
  let [first, other, third, worker] = [0, 0, 0, 0];
  let workerId: NodeId;
  let otherId: NodeId;

  before(async () => {
    [first, other, third, worker] = [await freePort(), await freePort(), await freePort(), await freePort()];
  });

  after(() => hosts.close());

  const leading = () => {
    const found = [...hosts.running.values()].find((daemon) => {
      const membership = daemon.membership();
      return membership.kind === 'manager' && membership.cluster.isLeader();
    });
    return found && clusterOf(found);
  };
  const leader = async () => {
    await waitFor(() => leading() !== undefined, boundMs, 'someone leads');
    const cluster = leading()!;
    await cluster.readBarrier();
    return cluster;
  };
  const stateOf = (nodeId: NodeId) => leading()?.store.get('node', nodeId)?.Status.State;
  const isReady = (nodeId: NodeId) =>
    waitFor(() => stateOf(nodeId) === 'ready', boundMs, `${nodeId} is ready`);
  const isDown = (nodeId: NodeId) => waitFor(() => stateOf(nodeId) === 'down', boundMs, `${nodeId} is down`);
  const setSpec = async (change: Partial<SwarmSpec>): Promise<void> => {
    const cluster = await leader();
    const object = cluster.store.cluster()!;
    const Spec = { ...object.Spec, ...change };
    await cluster.propose([{ op: 'merge', kind: 'cluster', id: object.ID, fields: { Spec } }]);
  };
  const live = (seconds: number) => setSpec({ CAConfig: { NodeCertExpiry: seconds * second } });
  const expiryMs = (port: number) => {
    const path = join(hosts.dataDir(port), 'certificates', 'swarm-node.crt');
    return readNodeCertificate(readFileSync(path, 'utf8')).notAfterMs;
  };
  const isShortLived = (port: number) => expiryMs(port) < realClock.now() + shortSeconds * 1_000;
  /**
   * Stops nodes once they have certificates that expire in seconds. All other certificates last an hour: on a busy machine a short-lived certificate
   * could expire during a join, and joins are not retried.
   */
  const stopBeforeExpiry = async (...ports: number[]): Promise<void> => {
    await live(shortSeconds);
    for (const port of ports) {
      const membership = hosts.running.get(port)!.membership();
      const { nodeId } =
        membership.kind === 'manager' ? membership.cluster : (membership as { nodeId: NodeId });
      const cluster = await leader();
      const { Private } = cluster.store.get('node', nodeId)!;
      const fields = {
        Private: { ...Private, Certificate: { ...Private.Certificate!, State: 'rotate' as const } },
      };
      if (!isShortLived(port)) await cluster.propose([{ op: 'merge', kind: 'node', id: nodeId, fields }]);
      await waitFor(() => isShortLived(port), boundMs, 'a short-lived certificate');
      await hosts.stop(port);
    }
    if (hosts.running.size > 0) await live(hourSeconds);
  };
  const expiredFor = (ms: number, ...ports: number[]): Promise<void> => {
    const endMs = Math.max(...ports.map(expiryMs)) + ms;
    return waitFor(() => realClock.now() > endMs, boundMs, 'the expiry');
  };
  const beginReplacing = async (): Promise<void> => {
    const cluster = await leader();
    const begun = await beginRotation(cluster.store.cluster()!, { now: realClock.now(), random: realRandom });
    await cluster.propose([{ op: 'update', kind: 'cluster', object: begun }]);
  };
  const replaceRoot = async (): Promise<Cluster> => {
    await beginReplacing();
    const done = () => leading()?.store.cluster();
    await waitFor(() => done()?.RootRotationInProgress === false, boundMs, 'the root is replaced');
    return done()!;
  };

  it('gets a new certificate: a manager issues its own, and a worker requests one from a manager', async () => {
    const daemon = await hosts.start(first);
    await daemon.init({ Spec: { CAConfig: { NodeCertExpiry: hourSeconds * second } } });
    const token = (await leader()).store.cluster()!.JoinTokens.Worker;
    const joined = await hosts.start(worker);
    await joined.join({ RemoteAddrs: [`127.0.0.1:${first}`], JoinToken: token });
    workerId = (joined.membership() as { nodeId: NodeId }).nodeId;
    await stopBeforeExpiry(worker, first);
    await expiredFor(500, worker, first);

    // The worker starts first, and waits for managers.
    await hosts.start(worker);
    assert.equal(hosts.running.get(worker)!.membership().kind, 'worker');
    const back = await hosts.start(first);
    const { nodeId } = clusterOf(back);
    await live(hourSeconds);
    const areValid = () => [first, worker].every((port) => expiryMs(port) > realClock.now() + 1_000_000);
    await waitFor(areValid, boundMs, 'certificates that last');
    await isReady(nodeId);
    await isReady(workerId);
  });

  it('is told how to return when it is too late', async () => {
    await stopBeforeExpiry(worker);
    await setSpec({ Labels: { [returnWithinLabel]: '1s' } });
    await expiredFor(2_000, worker);
    const late = await hosts.start(worker);
    await waitFor(() => late.membership().kind === 'error', boundMs, 'the refusal');
    const membership = late.membership();
    assert.ok(membership.kind === 'error' && membership.nodeId === workerId);
    const advice = /expired at .*no later than 1s after.*--return-within (\w+)`.*restart shoald/;
    assert.match(membership.message, advice);
    await setSpec({ Labels: { [returnWithinLabel]: advice.exec(membership.message)![1]! } });
    await hosts.stop(worker);
    await hosts.start(worker);
    await isReady(workerId);
  });

  it('gets a new certificate after missing two root rotations', async () => {
    await hosts.stop(worker);
    await isDown(workerId);
    const before = (await leader()).store.cluster()!;
    await replaceRoot();
    const { TLSInfo, JoinTokens } = await replaceRoot();
    assert.notEqual(TLSInfo.TrustRoot, before.TLSInfo.TrustRoot);
    await hosts.start(worker);
    await isReady(workerId);
    const described = () => leading()?.store.get('node', workerId)?.Description.TLSInfo;
    await waitFor(() => described()?.TrustRoot === TLSInfo.TrustRoot, boundMs, 'it trusts the present root');
    assert.notEqual(JoinTokens.Worker, before.JoinTokens.Worker);
  });

  it('is refused with its key from before a root rotation, once it has used its new key', async () => {
    const certificates = join(hosts.dataDir(worker), 'certificates');
    const [stolen, own] = [join(hosts.folder, 'stolen'), join(hosts.folder, 'own')];
    cpSync(certificates, stolen, { recursive: true });
    // TLS checks a certificate only when a connection begins, and a manager learns of the new root a moment after the store.
    const { identity } = (await new CertificateFiles(stolen).read())!;
    const early = createChannel(`127.0.0.1:${first}`, {
      identity,
      roots: identity.rootsPem,
      serverName: 'swarm-manager',
    });
    await early.call('CA', 'GetRootCACertificate', {});
    await replaceRoot();
    const record = () => leading()?.store.get('node', workerId)?.Private.Certificate;
    await waitFor(() => record()?.FormerDigests?.length === 0, boundMs, 'the old key has ended');
    await hosts.stop(worker);
    cpSync(certificates, own, { recursive: true });
    const session = early.client('Dispatcher').Session({ description: { hostname: 'thief' } });
    await assert.rejects(
      once(session, 'data').finally(() => early.close()),
      /a root that was replaced/,
    );

    cpSync(stolen, certificates, { recursive: true });
    const warnings: string[] = [];
    const warn = (fields: object) => void warnings.push(JSON.stringify(fields));
    await hosts.start(worker, realClock, { ...silentLog, warn });
    await waitFor(() => warnings.some((one) => one.includes('has used a newer one')), boundMs, 'the refusal');
    await isDown(workerId);
    await hosts.stop(worker);

    cpSync(own, certificates, { recursive: true });
    await hosts.start(worker);
    await isReady(workerId);
  });

  it('rejoins automatically when it is a manager whose certificate expired while it was down', async () => {
    for (const port of [other, third]) {
      const token = (await leader()).store.cluster()!.JoinTokens.Manager;
      const daemon = await hosts.start(port);
      await daemon.join({ RemoteAddrs: [`127.0.0.1:${first}`], JoinToken: token });
      if (port === other) otherId = clusterOf(daemon).nodeId;
    }
    const reachable = () =>
      leading()
        ?.store.list('node')
        .filter((node) => node.ManagerStatus?.Reachability === 'reachable').length;
    await waitFor(() => reachable() === 3, boundMs, 'three managers');
    await stopBeforeExpiry(other);
    await expiredFor(500, other);
    await hosts.start(other);
    await isReady(otherId);
    await waitFor(() => reachable() === 3, boundMs, 'three managers');
  });

  it('a root rotation waits for a manager that is down, and finishes when that manager and a worker return with expired certificates', async () => {
    const before = (await leader()).store.cluster()!.TLSInfo.TrustRoot;
    await stopBeforeExpiry(worker, other);
    await isDown(workerId);
    await beginReplacing();
    const issuer = (await leader()).store.cluster()!.TLSInfo.CertIssuerPublicKey;
    const followed = () =>
      leading()
        ?.store.list('node')
        .filter((node) => node.Description.TLSInfo.CertIssuerPublicKey === issuer).length;
    await waitFor(() => followed() === 2, boundMs, 'those that are there have followed');
    await expiredFor(500, worker, other);
    assert.equal((await leader()).store.cluster()!.RootRotationInProgress, true);
    for (const port of [worker, other]) await hosts.start(port);
    await waitFor(
      () => leading()?.store.cluster()?.RootRotationInProgress === false,
      boundMs,
      'the root is replaced',
    );
    const { TrustRoot } = (await leader()).store.cluster()!.TLSInfo;
    assert.notEqual(TrustRoot, before);
    for (const nodeId of [otherId, workerId]) {
      await isReady(nodeId);
      const trusts = () => leading()?.store.get('node', nodeId)?.Description.TLSInfo.TrustRoot;
      await waitFor(() => trusts() === TrustRoot, boundMs, `${nodeId} trusts the present root`);
    }
  });

  it('returns as a worker when it was demoted while down, even after a root rotation', async () => {
    await stopBeforeExpiry(other);
    const cluster = await leader();
    const node = cluster.store.get('node', otherId)!;
    await cluster.propose([
      { op: 'merge', kind: 'node', id: otherId, fields: { Spec: { ...node.Spec, Role: 'worker' } } },
    ]);
    await isDown(otherId);
    await waitFor(() => cluster.managerAddresses().length === 2, boundMs, 'it is out of the group');
    await replaceRoot();
    const back = await hosts.start(other);
    await waitFor(() => back.membership().kind === 'worker', boundMs, 'it is a worker');
    await isReady(otherId);
    assert.deepEqual(hosts.failures, []);
  });
});
