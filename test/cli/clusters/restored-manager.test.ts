/** Tests managers whose data directory goes back in time, on real ports and disks. */
import assert from 'node:assert/strict';
import { cpSync, renameSync, rmSync } from 'node:fs';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import { beginRotation } from '../../../manager/ca/rotation.ts';
import { hasVote } from '../../../proto/objects/node.ts';
import { newUnlockKey } from '../../../proto/pki/credentials.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { waitFor } from '../../agent/wait.ts';
import { freePort } from './daemon.ts';
import { clusterOf, Hosts } from './hosts.ts';

const boundMs = 40_000;

describe('a manager that is restored from a snapshot of its disk', function () {
  this.timeout(240_000);
  const hosts = new Hosts();
  let [first, second, restored] = [0, 0, 0];
  let logged = '';
  const note = (fields: object, message: string) => {
    logged += `${message} ${JSON.stringify(fields)}\n`;
  };
  const cluster = () => clusterOf(hosts.running.get(first)!);
  const stored = () => cluster().store.cluster()!;
  const ownStore = () => {
    const membership = hosts.running.get(restored)!.membership();
    return membership.kind === 'manager' ? membership.cluster.store : undefined;
  };
  const allVote = () =>
    waitFor(() => cluster().store.list('node').filter(hasVote).length === 3, boundMs, 'three voters');
  const catchesUp = async () => {
    const { index } = cluster().store;
    await waitFor(() => (ownStore()?.index ?? 0) >= index, boundMs, 'the current state');
  };

  /** Takes a snapshot, makes the change, and starts the manager from the snapshot. */
  async function returnFromBefore(change: () => Promise<unknown>): Promise<void> {
    const [dataDir, snapshot] = [hosts.dataDir(restored), `${hosts.dataDir(restored)}-snapshot`];
    const { UnlockKey } = stored().Private;
    const start = async () => {
      const daemon = await hosts.start(restored, realClock, { ...silentLog, warn: note, error: note });
      if (UnlockKey) await daemon.unlock(UnlockKey);
    };
    await hosts.stop(restored);
    cpSync(dataDir, snapshot, { recursive: true });
    await start();
    await catchesUp();
    await change();
    await catchesUp();
    await hosts.stop(restored);
    rmSync(dataDir, { recursive: true });
    renameSync(snapshot, dataDir);
    logged = '';
    await start();
  }

  before(async () => {
    [first, second, restored] = [await freePort(), await freePort(), await freePort()];
    await (await hosts.start(first)).init({ AutoLockManagers: true });
    for (const port of [second, restored]) {
      const request = { RemoteAddrs: [`127.0.0.1:${first}`], JoinToken: stored().JoinTokens.Manager };
      await (await hosts.start(port)).join(request);
    }
    await allVote();
  });
  afterEach(() => assert.deepEqual(hosts.failures, []));
  after(() => hosts.close());

  it('fetches the state and the current unlock key by itself, and stays the same node', async () => {
    const { nodeId } = clusterOf(hosts.running.get(restored)!);
    const UnlockKey = newUnlockKey(realRandom);
    await returnFromBefore(() => {
      const { ID, Private } = stored();
      return cluster().propose([
        { op: 'merge', kind: 'cluster', id: ID, fields: { Private: { ...Private, UnlockKey } } },
      ]);
    });
    await catchesUp();
    await allVote();
    assert.match(logged, /restored from a snapshot: the manager fetches/);
    assert.equal(clusterOf(hosts.running.get(restored)!).nodeId, nodeId);

    await hosts.stop(restored);
    await (await hosts.start(restored)).unlock(UnlockKey);
    await catchesUp();
  });

  it('is told to join again if the root was replaced since, because its key may have been stolen', async () => {
    const { nodeId } = clusterOf(hosts.running.get(restored)!);
    await returnFromBefore(async () => {
      const object = await beginRotation(stored(), { now: realClock.now(), random: realRandom });
      await cluster().propose([{ op: 'update', kind: 'cluster', object }]);
      const earlierKeys = () => cluster().store.get('node', nodeId)?.Private.Certificate?.FormerDigests;
      await waitFor(
        () => !stored().RootRotationInProgress && !earlierKeys()?.length,
        boundMs,
        'the new root',
      );
    });
    await waitFor(
      () => /old copy of its data directory; run `shoal swarm leave/.test(logged),
      boundMs,
      'the refusal',
    );
  });
});
