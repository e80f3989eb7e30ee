import assert from 'node:assert/strict';
import { buffer } from 'node:stream/consumers';
import * as fc from 'fast-check';
import { Packr } from 'msgpackr';
import { realClock } from '../../../cli/runtime.ts';
import { planRestore } from '../../../manager/backup/restore.ts';
import { verifyBackup } from '../../../manager/backup-verification.ts';
import { bootstrapCluster } from '../../../manager/ca/bootstrap.ts';
import { Dispatcher } from '../../../manager/dispatcher/dispatcher.ts';
import { upgradeStep } from '../../../manager/migrations/upgrade-step.ts';
import type { Change } from '../../../manager/model/change.ts';
import { createServiceChanges } from '../../../manager/model/services/service-changes.ts';
import { kinds } from '../../../manager/model/tables.ts';
import { newVolume } from '../../../manager/model/volumes/records.ts';
import { openKeyFile } from '../../../manager/raft/log/key-file.ts';
import { MemoryDisk } from '../../../manager/raft/log/memory-disk.ts';
import { createSealer } from '../../../manager/raft/log/sealer.ts';
import { decodeSnapshotData } from '../../../manager/raft/membership/member-directory.ts';
import { loadSnapshot } from '../../../manager/raft/snapshot/snapshot.ts';
import { Store } from '../../../manager/store/store.ts';
import {
  type Backup,
  newBackupKey,
  openBackup,
  readBackupHead,
  sealBackup,
} from '../../../proto/backup/backup-file.ts';
import { asId, type NewId, type NodeId, newId } from '../../../proto/objects/ids.ts';
import type { Cluster } from '../../../proto/objects/objects.ts';
import { verifyIdentity } from '../../../proto/pki/certificate.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { silentLog } from '../../../proto/runtime/runtime.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { seededRandom } from '../../simulation/effects/random.ts';
import { testAccount, testCertificate } from '../certificates/examples.ts';
import { oldFormats, placeOldFormat } from '../formats/formats.ts';
import { testProblem, testWebhook } from '../notifications/examples.ts';
import { makeNode, makeSpec } from '../orchestrator/world/objects.ts';
import { contentsOf, writtenAnew } from '../store/snapshot-contents.ts';
import { testPair } from '../volumes/replication/pair-examples.ts';

const random = seededRandom(3);
const key = newBackupKey(random);
const now = Date.parse('2026-11-22T12:00:00Z');
const context = { clock: realClock, random, log: silentLog };

/** Creates a backup at index 41 of a cluster with one manager, two workers (one is down) and a service. */
async function makeBackup(...more: Change[]): Promise<Backup> {
  const made = await bootstrapCluster({ random, clock: realClock, nodeId: asId<NodeId>('m1') });
  const store = new Store();
  const ids: NewId = () => newId(random);
  const worker = (id: string, State: 'ready' | 'down'): Change => {
    const object = makeNode(id, { Spec: { Role: 'worker' }, Status: { State, Addr: '10.0.0.9' } });
    return { op: 'create', kind: 'node', object };
  };
  const changes = [
    ...made.changes,
    worker('w1', 'ready'),
    worker('w2', 'down'),
    ...createServiceChanges(makeSpec({ Name: 'web' }), now, ids).changes,
    ...more,
  ];
  const applied = store.applyEntry(40, { now, changes });
  assert.deepEqual(applied, { ok: true });
  return {
    head: {
      format: 1,
      clusterId: made.cluster.ID,
      createdAt: new Date(now).toISOString(),
      version: '0.1.0',
      sealedUnder: 'backup-key',
    },
    facts: { index: 41, term: 7, nodeId: 'm1', members: [{ raftId: 1, nodeId: 'm1', address: 'a:2377' }] },
    state: store.snapshot(),
  };
}

/** Returns the state that an earlier release stored, with a new cluster object that has real names and keys. */
async function oldState(version: string): Promise<Buffer> {
  const disk = new MemoryDisk();
  placeOldFormat({ place: (name, data) => void disk.replace(name, data) }, version);
  const newest = (await disk.list()).filter((name) => name.startsWith('snapshot-')).at(-1)!;
  const [index = 0, term = 0] = newest.split('-').slice(1).map(Number);
  const sealer = createSealer(await openKeyFile(disk), random);
  const snapshot = await loadSnapshot(disk, sealer, [{ index, term }], silentLog, realClock);
  const packr = new Packr({ useRecords: false, moreTypes: false });
  const old = packr.unpack(decodeSnapshotData(snapshot!.data).state) as { tables: { cluster: Cluster[] } };
  const { cluster } = await bootstrapCluster({ random, clock: realClock });
  old.tables.cluster = old.tables.cluster.map((before) => ({ ...cluster, Version: before.Version }));
  return Buffer.from(packr.pack(old));
}

const seal = (backup: Backup, under = key): Promise<Buffer> =>
  buffer(sealBackup({ ...backup, state: [backup.state] }, under, random));
const codeIs = (code: string) => (error: unknown) => isShoalError(error) && error.code === code;

describe('backup: the encrypted file', function () {
  this.timeout(120_000);

  it('decrypts to its original content', async () => {
    const backup = await makeBackup();
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 700_000, size: 'max' }), async (state) => {
        const opened = await openBackup(await seal({ ...backup, state }), key);
        assert.deepEqual(opened.facts, backup.facts);
        assert.deepEqual(opened.head, backup.head);
        assert.ok(Buffer.from(state).equals(opened.state));
      }),
      { numRuns: 4 },
    );
  });

  it('can be written from a store’s state in pieces, and restores the same store', async () => {
    const backup = await makeBackup();
    const store = new Store();
    store.restore(41, backup.state);
    const opened = await openBackup(
      await buffer(sealBackup({ ...backup, state: store.snapshotPieces() }, key, random)),
      key,
    );
    const again = new Store();
    again.restore(41, opened.state);
    assert.deepEqual(contentsOf(again.snapshot()), contentsOf(store.snapshot()));
  });

  it('has a header that is readable without the key and reveals nothing of the cluster’s state', async () => {
    const backup = await makeBackup();
    const file = await seal(backup);
    assert.deepEqual(readBackupHead(file), backup.head);
    for (const word of ['web', 'PRIVATE KEY', 'CERTIFICATE', 'SWMTKN', key]) {
      assert.equal(file.includes(word), false, word);
    }
    assert.notDeepEqual(file, await seal(backup), 'no two are sealed alike');
  });

  it('a wrong key, a damaged file and a file of another type are each refused with their own message', async () => {
    const file = await seal(await makeBackup());
    await assert.rejects(openBackup(file, 'another'), codeIs('permission-denied'));
    await assert.rejects(openBackup(file, 'another'), /the key that was given or printed/);
    const headBytes = 12 + file.readUInt32BE(8);
    for (const at of [headBytes, file.length - 40, file.length - 1]) {
      const bent = Buffer.from(file);
      bent[at]! ^= 1;
      await assert.rejects(openBackup(bent, key), codeIs('corrupted'), `byte ${at}`);
    }
    const forged = Buffer.from(file.toString('latin1').replace('"0.1.0"', '"0.1.1"'), 'latin1');
    await assert.rejects(openBackup(forged, key), codeIs('corrupted'), 'the head is authenticated');
    await assert.rejects(openBackup(file.subarray(0, file.length - 1), key), codeIs('corrupted'));
    await assert.rejects(openBackup(file.subarray(0, 40), key), codeIs('corrupted'));
    await assert.rejects(openBackup(Buffer.from('FROM busybox\n'), key), /not a backup of a Shoal cluster/);
    const newer = Buffer.from(file.toString('latin1').replace('"format":1', '"format":3'), 'latin1');
    await assert.rejects(openBackup(newer, key), /format 3, but this version reads only formats 1 and 2/);
  });

  it('is reported as damaged after a flipped bit or a truncation at any position', async () => {
    const file = await seal(await makeBackup());
    const codes = ['corrupted', 'permission-denied', 'invalid-argument', 'not-supported'];
    const isTold = (error: unknown) => isShoalError(error) && codes.includes(error.code);
    const headBytes = 12 + file.readUInt32BE(8);
    const flipped = (bit: number) => {
      const bent = Buffer.from(file);
      bent[bit >> 3]! ^= 1 << (bit & 7);
      return bent;
    };
    for (let bit = 0; bit < 8 * headBytes; bit += 1) {
      try {
        readBackupHead(flipped(bit));
      } catch (error) {
        assert.ok(isTold(error), `bit ${bit}: ${error}`);
      }
    }
    const anyBit = fc.integer({ min: 0, max: 8 * file.length - 1 });
    const anyEnd = fc.integer({ min: 0, max: file.length - 1 });
    const isRefused = (bytes: Buffer, what: string) => assert.rejects(openBackup(bytes, key), isTold, what);
    await fc.assert(
      fc.property(anyBit, anyEnd, async (bit, end) => {
        await isRefused(flipped(bit), `bit ${bit}`);
        await isRefused(file.subarray(0, end), `${end} bytes`);
      }),
      { numRuns: 6 },
    );
    const damagedSalt = file.toString('latin1').replace('"salt"', '"sals"');
    await assert.rejects(
      openBackup(Buffer.from(damagedSalt, 'latin1'), key),
      /header is damaged: "salt" is missing/,
    );
  });
});

describe('backup: restore', function () {
  this.timeout(120_000);

  it('recreates the cluster with one new manager, marks the old managers as down, and waits for the workers', async () => {
    const backup = await makeBackup();
    const options = { now, random, availability: 'active' as const, awaitNodesMs: 60_000 };
    const plan = await planRestore(backup, options);
    const certificate = verifyIdentity(plan.identity);
    assert.equal(certificate.clusterId, backup.head.clusterId);
    assert.deepEqual([certificate.nodeId, certificate.role], [plan.nodeId, 'manager']);
    const store = new Store();
    store.restore(plan.restored.stateIndex, plan.restored.state);
    const before = store.cluster()!;
    assert.deepEqual(store.applyEntry(plan.restored.index, { now, changes: plan.changes }), { ok: true });
    // The old cluster may have kept running after the backup. The restore skips log indexes, so that object versions from that time are invalid in the
    // restored cluster.
    assert.ok(plan.restored.index >= backup.facts.index + 1_000_000);
    assert.ok(plan.restored.term > backup.facts.term);
    for (const role of ['Worker', 'Manager'] as const)
      assert.notEqual(store.cluster()!.JoinTokens[role], before.JoinTokens[role]);
    assert.equal(store.cluster()!.TLSInfo.TrustRoot, before.TLSInfo.TrustRoot);
    const standing = store.list('node').map((node) => [node.ID, node.Spec.Role, node.Status.State]);
    assert.deepEqual(standing, [
      ['m1', 'worker', 'down'],
      ['w1', 'worker', 'disconnected'],
      ['w2', 'worker', 'down'],
      [plan.nodeId, 'manager', 'unknown'],
    ]);
  });

  it('suspends the pairs of replicated volumes, whose roles may have changed since the backup', async () => {
    const Pair = testPair();
    const plain = newVolume(newId(random), 'plain', undefined, makeNode('w1'));
    const paired = {
      ...newVolume(newId(random), 'paired', undefined, makeNode('w1')),
      Copies: 2 as const,
      Pair,
    };
    const empty = await makeBackup();
    const store = new Store();
    store.restore(38, empty.state);
    for (const index of [39, 40]) store.applyEntry(index, { now, changes: upgradeStep(store, []) });
    const changes = [plain, paired].map((object): Change => ({ op: 'create', kind: 'volume', object }));
    store.applyEntry(41, { now, changes });
    const backup = { ...empty, state: store.snapshot() };
    const plan = await planRestore(backup, { now, random, availability: 'active', awaitNodesMs: 60_000 });
    store.restore(plan.restored.stateIndex, plan.restored.state);
    assert.deepEqual(store.applyEntry(plan.restored.index, { now, changes: plan.changes }), { ok: true });
    assert.deepEqual(
      [plain, paired].map(({ ID }) => store.get('volume', ID)!.Pair),
      [undefined, { ...Pair, Inquiry: now }],
    );
  });

  it('gives workers the specified time to reconnect before they count as down', async () => {
    const clock = new VirtualClock();
    const backup = await makeBackup();
    const awaitNodesMs = 60_000;
    const plan = await planRestore(backup, {
      now: clock.now(),
      random,
      availability: 'active',
      awaitNodesMs,
    });
    const store = new Store();
    store.restore(plan.restored.stateIndex, plan.restored.state);
    store.applyEntry(plan.restored.index, { now: clock.now(), changes: plan.changes });
    const propose = async (changes: readonly Change[]) => {
      store.applyEntry(store.index + 1, { now: clock.now(), changes });
      return store.index;
    };
    const dispatcher = new Dispatcher({ store, propose, clock, random, log: silentLog });
    dispatcher.start();
    const stateOf = () => store.get('node', asId<NodeId>('w1'))!.Status.State;
    await clock.run(awaitNodesMs - 1_000);
    assert.equal(stateOf(), 'disconnected');
    await clock.run(2_000);
    assert.equal(stateOf(), 'down');
    assert.match(
      store.get('node', asId<NodeId>('w1'))!.Status.Message!,
      /within 60 s after a leader was elected$/,
    );
    dispatcher.stop();
  });

  it('verification restores the cluster in memory, elects a leader, stops it and restarts it', async () => {
    const found = await verifyBackup(await makeBackup(), context);
    assert.deepEqual(found.faults, []);
    assert.deepEqual([found.services, found.counts.node], [['web'], 3]);
  });

  it('keeps webhooks, including their URLs and the record of what was sent to them', async () => {
    const object = { ...testWebhook('ops'), Announced: [testProblem('web')] };
    const plain = await makeBackup();
    const store = new Store();
    store.restore(39, plain.state);
    store.applyEntry(40, { now, changes: upgradeStep(store, []) });
    store.applyEntry(41, { now, changes: [{ op: 'create', kind: 'webhook', object }] });
    const backup = await openBackup(await seal({ ...plain, state: store.snapshot() }), key);
    const found = await verifyBackup(backup, context);
    assert.deepEqual([found.faults, found.counts.webhook], [[], 1]);
    const copy = new Store();
    copy.restore(backup.facts.index, backup.state);
    const { Private, Announced } = copy.find('webhook', 'name', 'ops')[0]!;
    assert.deepEqual([Private, Announced], [object.Private, object.Announced]);
  });

  it('keeps certificates, certificate orders and the ACME account, including their keys', async () => {
    const plain = await makeBackup();
    const store = new Store();
    store.restore(39, plain.state);
    store.applyEntry(40, { now, changes: upgradeStep(store, []) });
    const changes: Change[] = [
      { op: 'create', kind: 'certificate', object: testCertificate },
      { op: 'create', kind: 'acmeAccount', object: testAccount },
    ];
    store.applyEntry(41, { now, changes });
    const backup = await openBackup(await seal({ ...plain, state: store.snapshot() }), key);
    assert.deepEqual((await verifyBackup(backup, context)).faults, []);
    const copy = new Store();
    copy.restore(backup.facts.index, backup.state);
    const { Issued, Order, Private } = copy.get('certificate', testCertificate.ID)!;
    assert.deepEqual({ ...testCertificate, Issued, Order, Private }, testCertificate);
    assert.deepEqual(
      copy.find('acmeAccount', 'name', testAccount.Directory)[0]?.Private,
      testAccount.Private,
    );
  });

  for (const version of oldFormats) {
    it(`verification succeeds for a backup whose state has the format of release ${version}`, async () => {
      const state = await oldState(version);
      const backup = await makeBackup();
      const store = new Store();
      store.restore(backup.facts.index, state);
      assert.notDeepEqual(Buffer.from(store.snapshot()), state, 'the format is another one');
      const found = await verifyBackup(await openBackup(await seal({ ...backup, state }), key), context);
      assert.deepEqual(found.faults, []);
      const held = kinds.map((kind) => store.count(kind));
      assert.deepEqual(Object.values(found.counts), held);
      assert.ok(store.count('config') > 0);
    });
  }

  it('verification reports missing or inconsistent objects', async () => {
    const SecretID = asId<never>('gone');
    const Secrets = [
      { SecretID, SecretName: 'password', File: { Name: 'p', UID: '0', GID: '0', Mode: 0o444 } },
    ];
    const spec = makeSpec({ Name: 'db' });
    const TaskTemplate = {
      ...spec.TaskTemplate,
      ContainerSpec: { ...spec.TaskTemplate.ContainerSpec, Secrets },
    };
    const backup = await makeBackup();
    const store = new Store();
    store.restore(backup.facts.index, backup.state);
    const service = store.list('service')[0]!;
    const other = await bootstrapCluster({ random, clock: realClock });
    const cluster = store.cluster()!;
    const Private = { ...cluster.Private, CaKeyPem: other.cluster.Private.CaKeyPem };
    // No log entry could cause these faults, so the test damages the stored objects directly.
    Object.assign(service.Spec, { ...spec, TaskTemplate });
    Object.assign(cluster, { Private, JoinTokens: other.cluster.JoinTokens });
    const { faults } = await verifyBackup({ ...backup, state: writtenAnew(store) }, context);
    assert.match(faults.join('\n'), /service db uses secret password, which is not in the backup/);
    assert.match(faults.join('\n'), /the Worker join token does not match the root/);
    assert.match(faults.join('\n'), /the CA's key cannot sign certificates that the nodes trust/);
    const empty = await verifyBackup({ ...backup, state: new Store().snapshot() }, context);
    assert.deepEqual(empty.faults, ['it contains no cluster']);
  });
});
