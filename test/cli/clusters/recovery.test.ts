/** Tests a manager whose start failed: no request destroys the state on its disk, and it can still recover the cluster. */
import assert from 'node:assert/strict';
import { cpSync, readFileSync, renameSync } from 'node:fs';
import { createServer, type Server } from 'node:net';
import { join } from 'node:path';
import type { Daemon } from '../../../cli/daemon/daemon.ts';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import type { ClusterId, NodeId } from '../../../proto/objects/ids.ts';
import { newUnlockKey } from '../../../proto/pki/credentials.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { waitFor } from '../../agent/wait.ts';
import { freePort } from './daemon.ts';
import { clusterOf, Hosts } from './hosts.ts';

const boundMs = 40_000;

describe('a manager that failed to start', function () {
  this.timeout(240_000);
  const hosts = new Hosts();
  let [port, other, elsewhere] = [0, 0, 0];
  let daemon: Daemon;
  let clusterId: ClusterId;
  let nodeId: NodeId;
  let inTheWay: Server | undefined;

  /** A manager can lead before its store has applied the log, so this waits for both. */
  const leads = async (one: Daemon) => {
    await waitFor(
      () => one.membership().kind === 'manager' && clusterOf(one).isLeader(),
      boundMs,
      'it leads',
    );
    await clusterOf(one).readBarrier();
  };
  const occupy = (taken: number) =>
    new Promise<void>((resolve, reject) => {
      inTheWay = createServer().once('error', reject).listen(taken, '127.0.0.1', resolve);
    });
  const free = () =>
    new Promise<void>((resolve) => {
      if (inTheWay) inTheWay.close(() => resolve());
      else resolve();
      inTheWay = undefined;
    });
  /** Checks that the daemon is still the same node of the same cluster, and has its stored objects. */
  const assertSame = (one: Daemon) => {
    const { store } = clusterOf(one);
    assert.deepEqual([store.cluster()!.ID, clusterOf(one).nodeId], [clusterId, nodeId]);
    assert.deepEqual(
      store.list('config').map(({ Spec }) => Spec.Name),
      ['kept'],
    );
  };

  before(async () => {
    [port, other, elsewhere] = [await freePort(), await freePort(), await freePort()];
    daemon = await hosts.start(port);
    nodeId = (await daemon.init({})) as NodeId;
    await leads(daemon);
    clusterId = clusterOf(daemon).store.cluster()!.ID;
    const object = {
      ID: 'config0000000000000000001' as never,
      Version: { Index: 0 },
      CreatedAt: '',
      UpdatedAt: '',
      Spec: { Name: 'kept', Labels: {}, Data: 'eA==' },
    };
    await clusterOf(daemon).propose([{ op: 'create', kind: 'config', object }]);
    const joined = await hosts.start(other);
    const JoinToken = clusterOf(daemon).store.cluster()!.JoinTokens.Manager;
    await joined.join({ RemoteAddrs: [`127.0.0.1:${port}`], JoinToken });
    await waitFor(() => clusterOf(daemon).managerAddresses().length === 2, boundMs, 'two managers');
    // The other manager never returns, so only one manager is left.
    await hosts.stop(other);
    await hosts.stop(port);
  });

  after(async () => {
    await free();
    await hosts.close();
  });

  it('reports the reason, and refuses to overwrite its state by creating, restoring or joining a cluster', async () => {
    await occupy(port);
    daemon = await hosts.start(port);
    const membership = daemon.membership();
    assert.ok(membership.kind === 'error' && membership.nodeId === nodeId, JSON.stringify(membership));
    const refused = (error: unknown) =>
      isShoalError(error, 'already-in-swarm') && /could not start.*swarm leave --force/.test(error.message);
    await assert.rejects(daemon.init({}), refused);
    await assert.rejects(
      daemon.restore({ file: new Uint8Array(9), key: 'k', Availability: 'active', awaitNodesMs: 1 }),
      refused,
    );
    await assert.rejects(daemon.join({ RemoteAddrs: ['127.0.0.1:1'], JoinToken: 'SWMTKN-1-a-b' }), refused);
    assert.equal(daemon.membership().kind, 'error');
  });

  it('keeps its state when a recovery by force fails repeatedly, and recovers later', async () => {
    for (const _again of [1, 2]) {
      await assert.rejects(daemon.init({ ForceNewCluster: true }), /another process uses this port/);
      assert.equal(daemon.membership().kind, 'error');
    }
    await free();
    const recovery = daemon.init({ ForceNewCluster: true });
    await waitFor(() => daemon.membership().kind === 'pending', boundMs, 'it is under way');
    await assert.rejects(daemon.leave(false), /This node is a manager/);
    await recovery;
    await leads(daemon);
    assertSame(daemon);
    assert.equal(clusterOf(daemon).managerAddresses().length, 1);
  });

  it('is recovered on another host, at another address, from its data directory alone', async () => {
    await hosts.stop(port);
    cpSync(hosts.dataDir(port), hosts.dataDir(elsewhere), { recursive: true });
    const moved = await hosts.start(elsewhere);
    await moved.init({ ForceNewCluster: true, AdvertiseAddr: `127.0.0.1:${elsewhere}` });
    await leads(moved);
    assertSame(moved);
    const addresses = () => clusterOf(moved).managerAddresses();
    assert.deepEqual(addresses(), [{ NodeID: nodeId, Addr: `127.0.0.1:${elsewhere}` }]);
    await hosts.stop(elsewhere);
    const again = await hosts.start(elsewhere);
    await leads(again);
    assertSame(again);
    assert.deepEqual(hosts.failures, []);
  });

  it('keeps its Raft log when its certificate is lost, no matter which request it receives', async () => {
    await hosts.stop(elsewhere);
    const certificates = join(hosts.dataDir(elsewhere), 'certificates');
    renameSync(certificates, `${certificates}.lost`);
    const without = await hosts.start(elsewhere);
    assert.equal(without.membership().kind, 'error');
    const refused = (error: unknown) =>
      isShoalError(error) && /contains the log of a swarm/.test(error.message);
    await assert.rejects(without.init({}), refused);
    await assert.rejects(without.init({ ForceNewCluster: true }), refused);
    await assert.rejects(without.join({ RemoteAddrs: ['127.0.0.1:1'], JoinToken: 'SWMTKN-1-a-b' }), refused);
    await assert.rejects(without.leave(false), refused);
    await hosts.stop(elsewhere);
    renameSync(`${certificates}.lost`, certificates);
    const again = await hosts.start(elsewhere);
    await leads(again);
    assertSame(again);
  });

  it('recovers the cluster after it had left with --force and the other managers were lost', async () => {
    const first = hosts.running.get(elsewhere)!;
    const left = await freePort();
    const second = await hosts.start(left);
    const JoinToken = clusterOf(first).store.cluster()!.JoinTokens.Manager;
    await second.join({ RemoteAddrs: [`127.0.0.1:${elsewhere}`], JoinToken });
    await clusterOf(second).readBarrier();
    const { note = '' } = await second.leave(true);
    assert.match(note, new RegExp(`on another manager \\(127\\.0\\.0\\.1:${elsewhere}\\)`));
    assert.ok(!note.includes('--undo'), 'others have the state');
    await hosts.stop(elsewhere);
    await second.undoLeave('');
    await second.init({ ForceNewCluster: true });
    await leads(second);
    const { store } = clusterOf(second);
    assert.deepEqual([store.cluster()!.ID, store.list('config').length], [clusterId, 1]);
  });

  it('recovers by force right after an unlock, although its store does not have the unlock key yet', async () => {
    const own = await freePort();
    const before = await hosts.start(own);
    await before.init({});
    const UnlockKey = newUnlockKey(realRandom);
    const { ID, Spec, Private } = clusterOf(before).store.cluster()!;
    const fields = {
      Spec: { ...Spec, EncryptionConfig: { AutoLockManagers: true } },
      Private: { ...Private, UnlockKey },
    };
    await clusterOf(before).propose([{ op: 'merge', kind: 'cluster', id: ID, fields }]);
    const keyFile = join(hosts.dataDir(own), 'certificates', 'swarm-node.key');
    await waitFor(() => readFileSync(keyFile, 'utf8').includes('ENCRYPTED'), boundMs, 'a sealed key');
    await hosts.stop(own);

    let isBusy = true;
    const soon = (action: () => void) => void realClock.after(isBusy ? 1_000 : 0, action);
    const busy = await hosts.start(own, { ...realClock, soon });
    await busy.unlock(UnlockKey);
    isBusy = false;
    await busy.init({ ForceNewCluster: true });
    await leads(busy);
    assert.equal(clusterOf(busy).store.cluster()!.ID, ID);
  });
});
