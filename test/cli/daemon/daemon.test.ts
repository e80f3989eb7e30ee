import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Daemon } from '../../../cli/daemon/daemon.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { NodeRole } from '../../../proto/objects/objects.ts';
import { waitFor } from '../../agent/wait.ts';
import { freePort } from '../clusters/daemon.ts';
import { clusterOf, Hosts } from '../clusters/hosts.ts';

const boundMs = 40_000;

function isVoter(daemon: Daemon | undefined, nodeId: NodeId): boolean {
  const membership = daemon?.membership();
  if (membership?.kind !== 'manager') return false;
  const node = membership.cluster.store.get('node', nodeId);
  return node?.Spec.Role === 'manager' && node.ManagerStatus?.Reachability === 'reachable';
}

describe('changes of a node’s role', function () {
  this.timeout(240_000);
  const hosts = new Hosts();
  let [first, second_, third, fourth] = [0, 0, 0, 0];
  const ids = new Map<number, NodeId>();

  before(async () => {
    [first, second_, third, fourth] = [
      await freePort(),
      await freePort(),
      await freePort(),
      await freePort(),
    ];
  });

  after(() => hosts.close());

  const leading = (): Daemon => {
    const found = [...hosts.running.values()].find((daemon) => {
      const membership = daemon.membership();
      return membership.kind === 'manager' && membership.cluster.isLeader();
    });
    if (!found) throw new Error('nobody leads');
    return found;
  };
  const setRole = async (port: number, Role: NodeRole): Promise<void> => {
    const cluster = clusterOf(leading());
    await cluster.readBarrier();
    const node = cluster.store.get('node', ids.get(port)!)!;
    await cluster.propose([
      { op: 'merge', kind: 'node', id: node.ID, fields: { Spec: { ...node.Spec, Role } } },
    ]);
  };
  // A member that was removed from the group stops being a manager before it gets its new certificate.
  const isCertifiedWorker = (port: number): boolean => {
    const file = join(hosts.dataDir(port), 'certificates', 'swarm-node.crt');
    return new X509Certificate(readFileSync(file)).subject.includes('OU=swarm-worker');
  };
  const kindOf = (port: number): string | undefined => hosts.running.get(port)?.membership().kind;
  const hasRole = (port: number, kind: 'manager' | 'worker') =>
    waitFor(
      () =>
        kindOf(port) === kind &&
        (kind === 'worker' ? isCertifiedWorker(port) : isVoter(hosts.running.get(port), ids.get(port)!)),
      boundMs,
      `host ${port} as ${kind}`,
    );
  const join_ = async (port: number, role: 'Manager' | 'Worker'): Promise<void> => {
    const { JoinTokens } = clusterOf(leading()).store.cluster()!;
    const daemon = await hosts.start(port);
    const known = new Set(
      clusterOf(leading())
        .store.list('node')
        .map((node) => node.ID),
    );
    await daemon.join({ RemoteAddrs: [`127.0.0.1:${first}`], JoinToken: JoinTokens[role] });
    await clusterOf(leading()).readBarrier();
    const node = clusterOf(leading())
      .store.list('node')
      .find(({ ID }) => !known.has(ID));
    ids.set(port, node!.ID);
  };

  it('a cluster is created and joined', async () => {
    const daemon = await hosts.start(first);
    ids.set(first, (await daemon.init({})) as NodeId);
    await waitFor(() => clusterOf(daemon).isLeader(), boundMs, 'it leads');
    await join_(second_, 'Manager');
    await join_(third, 'Manager');
    await join_(fourth, 'Worker');
    for (const port of [second_, third]) await hasRole(port, 'manager');
    await hasRole(fourth, 'worker');
    assert.equal(existsSync(hosts.raftFolder(fourth)), false);
  });

  it('a worker keeps none of the cluster’s state after it is promoted and demoted again', async () => {
    await setRole(fourth, 'manager');
    await hasRole(fourth, 'manager');
    await setRole(fourth, 'worker');
    await hasRole(fourth, 'worker');
    await waitFor(() => !existsSync(hosts.raftFolder(fourth)), boundMs, 'its log is gone');
    assert.equal(clusterOf(leading()).managerAddresses().length, 3);
  });

  it('a demotion that was interrupted is finished at the next start', async () => {
    await hosts.stop(fourth);
    // The log may exist: the node may have tried to join as a manager just before the demotion was interrupted.
    mkdirSync(hosts.raftFolder(fourth), { recursive: true });
    writeFileSync(join(hosts.raftFolder(fourth), 'data-keys'), 'left');
    await hosts.start(fourth);
    assert.equal(existsSync(hosts.raftFolder(fourth)), false);
    await hasRole(fourth, 'worker');
  });

  it('a promotion that was interrupted before the first write to the log is finished at the next start', async () => {
    await setRole(fourth, 'manager');
    await hasRole(fourth, 'manager');
    await hosts.stop(fourth);
    for (const name of readdirSync(hosts.raftFolder(fourth))) {
      if (name !== 'data-keys') rmSync(join(hosts.raftFolder(fourth), name), { recursive: true });
    }
    await hosts.start(fourth);
    await hasRole(fourth, 'manager');
    await waitFor(() => clusterOf(leading()).managerAddresses().length === 4, boundMs, 'it is in once');
  });

  it('a manager that was demoted while it was down becomes a worker', async () => {
    await hosts.stop(fourth);
    await setRole(fourth, 'worker');
    await waitFor(() => clusterOf(leading()).managerAddresses().length === 3, boundMs, 'it is out');
    await hosts.start(fourth);
    await hasRole(fourth, 'worker');
    await waitFor(() => !existsSync(hosts.raftFolder(fourth)), boundMs, 'its log is gone');
  });

  it('a manager that was demoted and promoted while it was down joins again as a new member', async () => {
    await setRole(fourth, 'manager');
    await hasRole(fourth, 'manager');
    await hosts.stop(fourth);
    await setRole(fourth, 'worker');
    await waitFor(() => clusterOf(leading()).managerAddresses().length === 3, boundMs, 'it is out');
    await setRole(fourth, 'manager');
    await hosts.start(fourth);
    await waitFor(() => clusterOf(leading()).managerAddresses().length === 4, boundMs, 'it is in');
    await hasRole(fourth, 'manager');
  });

  it('repeated promotions and demotions leave nothing behind', async () => {
    const warnings: Error[] = [];
    const note = (warning: Error) => warnings.push(warning);
    process.on('warning', note);
    const sockets = () => process.getActiveResourcesInfo().filter((name) => name.startsWith('TCP')).length;
    const round = async (): Promise<number> => {
      await setRole(fourth, 'worker');
      await hasRole(fourth, 'worker');
      await waitFor(() => !existsSync(hosts.raftFolder(fourth)), boundMs, 'its log is gone');
      await hosts.stop(fourth);
      await hosts.start(fourth);
      await setRole(fourth, 'manager');
      await hasRole(fourth, 'manager');
      return sockets();
    };
    const before = await round();
    for (let count = 0; count < 4; count += 1) await round();
    await waitFor(() => sockets() <= before + 6, boundMs, 'no more connections than before');
    process.off('warning', note);
    assert.deepEqual(warnings, []);
    assert.equal(clusterOf(leading()).managerAddresses().length, 4);
  });

  it('a demoted leader hands over leadership first', async () => {
    const daemon = leading();
    const port = [...hosts.running].find(([, one]) => one === daemon)![0];
    await setRole(port, 'worker');
    await hasRole(port, 'worker');
    await waitFor(() => !existsSync(hosts.raftFolder(port)), boundMs, 'its log is gone');
    assert.notEqual(leading(), daemon);
    await clusterOf(leading()).propose([]);
  });

  it('a leader that leaves hands over leadership first', async () => {
    const daemon = leading();
    await assert.rejects(daemon.leave(false), /This node is a manager.*`--force`/);
    const { note = '' } = await daemon.leave(true);
    assert.match(
      note,
      /To rejoin, run "shoal swarm join-token manager" on another manager \(127\.0\.0\.1:\d+, /,
    );
    assert.equal(daemon.membership().kind, 'none');
    await waitFor(
      () => [...hosts.running.values()].some((one) => one.membership().kind === 'manager'),
      boundMs,
    );
    await waitFor(() => clusterOf(leading()).managerAddresses().length === 2, boundMs, 'two are left');
  });

  it('a manager continues alone with --force-new-cluster after the other managers are lost', async () => {
    const [port, daemon] = [...hosts.running].find(([, one]) => one.membership().kind === 'manager')!;
    for (const other of [...hosts.running.keys()]) if (other !== port) await hosts.stop(other);
    const clusterId = clusterOf(daemon).store.cluster()!.ID;
    await daemon.init({ ForceNewCluster: true });
    await waitFor(() => clusterOf(daemon).isLeader(), boundMs, 'it leads alone');
    const { store } = clusterOf(daemon);
    assert.equal(store.cluster()!.ID, clusterId);
    assert.deepEqual(
      store.find('node', 'role', 'manager').map(({ ID }) => ID),
      [clusterOf(daemon).nodeId],
    );
    assert.deepEqual(hosts.failures, []);
  });
});
