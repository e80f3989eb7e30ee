/** Tests autolock: a daemon's whole disk is encrypted, and a single key unlocks it even after an interruption at any point. */
import assert from 'node:assert/strict';
import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Daemon } from '../../../cli/daemon/daemon.ts';
import type { Disk } from '../../../manager/raft/log/disk.ts';
import { openKeyFile } from '../../../manager/raft/log/key-file.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import { hasVote } from '../../../proto/objects/node.ts';
import { waitFor } from '../../agent/wait.ts';
import { freePort, waitFor as waitUntil } from './daemon.ts';
import { clusterOf, Hosts } from './hosts.ts';

const boundMs = 40_000;
const sealedKey = /BEGIN ENCRYPTED PRIVATE KEY/;

describe('a manager with autolock', function () {
  this.timeout(240_000);
  const hosts = new Hosts();
  let port = 0;
  let nodeId: string;
  let daemon: Daemon;

  const nodeKeyFile = () => join(hosts.dataDir(port), 'certificates', 'swarm-node.key');
  const dataKeysFile = () => join(hosts.raftFolder(port), 'data-keys');
  const nodeKey = () => readFileSync(nodeKeyFile(), 'utf8');
  const unlockKey = () => clusterOf(daemon).store.cluster()?.Private.UnlockKey;
  const leads = () =>
    waitFor(
      () => daemon.membership().kind === 'manager' && clusterOf(daemon).isLeader(),
      boundMs,
      'it leads',
    );
  const lockWith = async (UnlockKey: string | undefined): Promise<void> => {
    const cluster = clusterOf(daemon).store.cluster()!;
    const { UnlockKey: _, ...rest } = cluster.Private;
    const Private = { ...rest, ...(UnlockKey ? { UnlockKey } : {}) };
    await clusterOf(daemon).propose([{ op: 'merge', kind: 'cluster', id: cluster.ID, fields: { Private } }]);
  };
  const restart = async (): Promise<void> => {
    await hosts.stop(port);
    daemon = await hosts.start(port);
  };
  const isLocked = () => assert.deepEqual(daemon.membership(), { kind: 'locked', nodeId });

  before(async () => {
    port = await freePort();
    daemon = await hosts.start(port);
  });

  after(() => hosts.close());

  let key: string;

  async function dataKeyNumbers(ofPort: number): Promise<number[]> {
    const read = async (name: string) => readFileSync(join(hosts.raftFolder(ofPort), name));
    return [...(await openKeyFile({ read } as unknown as Disk, key)).keys.keys()];
  }

  it('never has anything unencrypted on its disk, and is locked after a restart', async () => {
    nodeId = (await daemon.init({ AutoLockManagers: true })) as NodeId;
    await leads();
    key = unlockKey()!;
    assert.match(nodeKey(), sealedKey);
    await restart();
    isLocked();
    await assert.rejects(daemon.unlock(`SWMKEY-1-${'A'.repeat(43)}`), /could not be unlocked: invalid key/);
    await assert.rejects(daemon.unlock('nonsense'), /could not be unlocked: invalid key/);
    isLocked();
    await daemon.unlock(key);
    await leads();
    assert.match(nodeKey(), sealedKey);
  });

  it('replaces its data key with the unlock key, and then all files of the old data key', async () => {
    const old = key;
    key = `SWMKEY-1-${Buffer.alloc(32, 7).toString('base64').replace(/=+$/, '')}`;
    const before = nodeKey();
    await lockWith(key);
    await waitFor(() => nodeKey() !== before, boundMs, 'its own key is sealed anew');
    const firstFiles = () =>
      readdirSync(hosts.raftFolder(port)).filter((name) => /^log-0+1$|^snapshot-0+1-/.test(name));
    await waitFor(() => firstFiles().length === 0, boundMs, 'the first files are gone');
    // The key file follows with the next change.
    await waitUntil('the old data key to be gone', boundMs, async () => {
      await lockWith(key);
      return (await dataKeyNumbers(port)).join() === '1';
    });
    await restart();
    await assert.rejects(daemon.unlock(old), /could not be unlocked: invalid key/);
    await daemon.unlock(key);
    await leads();
  });

  it('encrypts the node’s key when an earlier version had encrypted only the log', async () => {
    const sealed = nodeKey();
    await lockWith(undefined);
    await waitFor(() => !sealedKey.test(nodeKey()), boundMs, 'it lies open');
    const open = nodeKey();
    await lockWith(key);
    await waitFor(() => sealedKey.test(nodeKey()), boundMs, 'it is sealed');
    assert.notEqual(nodeKey(), sealed);
    await hosts.stop(port);
    writeFileSync(nodeKeyFile(), open, { mode: 0o600 });
    daemon = await hosts.start(port);
    isLocked();
    await daemon.unlock(key);
    await leads();
    assert.match(nodeKey(), sealedKey);
  });

  it('unlocks with the new key when a power cut came after the log’s keys were re-encrypted but before the node’s key was', async () => {
    await hosts.stop(port);
    const [oldNodeKey, old] = [nodeKey(), key];
    daemon = await hosts.start(port);
    await daemon.unlock(old);
    await leads();
    key = `SWMKEY-1-${Buffer.alloc(32, 9).toString('base64').replace(/=+$/, '')}`;
    await lockWith(key);
    await waitFor(() => nodeKey() !== oldNodeKey, boundMs, 'its own key is sealed anew');
    await hosts.stop(port);
    // Recreates the disk's state after the log's keys were re-encrypted, but before the new file was renamed.
    cpSync(nodeKeyFile(), `${nodeKeyFile()}.next`);
    writeFileSync(nodeKeyFile(), oldNodeKey, { mode: 0o600 });
    daemon = await hosts.start(port);
    isLocked();
    await assert.rejects(daemon.unlock(old), /could not be unlocked: invalid key/);
    await daemon.unlock(key);
    await leads();
  });

  it('starts without a key after autolock was turned off, even when turning it off was interrupted', async () => {
    const [sealed, dataKeys] = [nodeKey(), readFileSync(dataKeysFile())];
    await lockWith(undefined);
    await waitFor(() => !sealedKey.test(nodeKey()), boundMs, 'it lies open');
    assert.notDeepEqual(readFileSync(dataKeysFile()), dataKeys);
    await hosts.stop(port);
    cpSync(nodeKeyFile(), `${nodeKeyFile()}.next`);
    writeFileSync(nodeKeyFile(), sealed, { mode: 0o600 });
    daemon = await hosts.start(port);
    await leads();
    assert.deepEqual(hosts.failures, []);
  });

  it('gives the unlock key to a joining or promoted manager before that writes its keys', async () => {
    await lockWith(key);
    await waitFor(() => sealedKey.test(nodeKey()), boundMs, 'it is sealed');
    await leads();
    const { store } = clusterOf(daemon);
    for (const role of ['Manager', 'Worker'] as const) {
      const otherPort = await freePort();
      const other = await hosts.start(otherPort);
      await other.join({ RemoteAddrs: [`127.0.0.1:${port}`], JoinToken: store.cluster()!.JoinTokens[role] });
      const { ID: id, Spec } = store.list('node').at(-1)!;
      await clusterOf(daemon).propose([
        { op: 'merge', kind: 'node', id, fields: { Spec: { ...Spec, Role: 'manager' } } },
      ]);
      await waitFor(() => hasVote(store.get('node', id)!), boundMs, 'it votes');
      // A first data key that was stored unsealed would have got a successor.
      assert.deepEqual(await dataKeyNumbers(otherPort), [0], role);
    }
  });

  it('can leave the swarm without the unlock key', async () => {
    await restart();
    isLocked();
    await daemon.leave(true);
    assert.equal(daemon.membership().kind, 'none');
  });
});
