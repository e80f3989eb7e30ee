import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { HeldIdentity } from '../../../agent/identity/identity-options.ts';
import { AgentIdentity } from '../../../agent/identity/node-identity.ts';
import { renewalDelayMs } from '../../../agent/identity/renewal-schedule.ts';
import { withRotated } from '../../../manager/ca/tokens.ts';
import { asId } from '../../../proto/objects/ids.ts';
import type { NodeRole } from '../../../proto/objects/objects.ts';
import { formatJoinToken, newUnlockKey, parseJoinToken } from '../../../proto/pki/credentials.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { type Clock, silentLog } from '../../../proto/runtime/runtime.ts';
import { packageVersion } from '../../../proto/runtime/version.ts';
import { TestAuthority } from '../../manager/ca/authority.ts';
import { settle } from '../../simulation/effects/clock.ts';
import { seededRandom } from '../../simulation/effects/random.ts';

const hourNs = 3_600_000_000_000;
/** Nothing listens on this port, which is privileged and unassigned. */
const deadAddress = '127.0.0.1:1';

function bound(clock: Clock): Clock {
  return {
    now: () => clock.now(),
    monotonicMs: () => clock.monotonicMs(),
    after: (delayMs, action) => clock.after(delayMs, action),
  };
}

describe('an agent’s identity store', () => {
  let authority: TestAuthority;
  let parent: string;
  let directory: string;
  let managers: string[];
  const made: AgentIdentity[] = [];

  beforeEach(async () => {
    // Certificates last two hours, so that they can be renewed in virtual time while real TLS still accepts them.
    authority = await TestAuthority.start({ spec: { CAConfig: { NodeCertExpiry: 2 * hourNs } } });
    parent = mkdtempSync(join(tmpdir(), 'shoal-identity-'));
    directory = join(parent, 'certificates');
    managers = [authority.address];
  });
  afterEach(async () => {
    for (const identity of made.splice(0)) identity.stop();
    await authority.stop();
    rmSync(parent, { recursive: true, force: true });
  });

  function agent(seed = 1, clock: Clock = authority.clock): AgentIdentity {
    const identity = new AgentIdentity({
      directory,
      clock,
      random: seededRandom(seed),
      log: silentLog,
      version: packageVersion(),
      managers: () => managers,
    });
    made.push(identity);
    return identity;
  }

  const enter = (
    identity: AgentIdentity,
    token = authority.cluster.JoinTokens.Worker,
    addresses = managers,
  ) => identity.obtain({ token, addresses });
  const file = (name: string) => join(directory, name);

  /** Lets real I/O happen, without virtual time passing, until `condition` holds. */
  async function waitFor(condition: () => boolean, what: string): Promise<void> {
    const endMs = Date.now() + 25_000;
    while (!condition()) {
      if (Date.now() > endMs) throw new Error(`${what} did not come about within 25 s`);
      await settle();
    }
  }

  it('joins a cluster, writes the identity to disk, and loads it again', async () => {
    const identity = agent();
    assert.equal(await identity.load(), undefined);
    const told: HeldIdentity[] = [];
    identity.onChange((held) => told.push(held));
    const held = await enter(identity);
    assert.equal(held.certificate.role, 'worker');
    assert.equal(held.certificate.clusterId, authority.cluster.ID);
    assert.deepEqual(told, [held]);
    assert.equal(
      authority.node(held.certificate.nodeId).Private.Certificate?.Pem,
      held.identity.certificatePem,
    );
    assert.deepEqual(await agent().load(), held);
    assert.deepEqual(identity.tlsInfo(), authority.cluster.TLSInfo);
  });

  it('makes the key file readable only by its owner, and leaves no extra files', async () => {
    await enter(agent());
    assert.equal(statSync(file('swarm-node.key')).mode & 0o777, 0o600);
    assert.equal(statSync(directory).mode & 0o777, 0o700);
    assert.deepEqual(readdirSync(directory).sort(), [
      'swarm-node.crt',
      'swarm-node.key',
      'swarm-root-ca.crt',
    ]);
  });

  it('joins as a manager with the requested availability when it has the manager token', async () => {
    const token = authority.cluster.JoinTokens.Manager;
    const held = await agent().obtain({ token, addresses: managers, availability: 'drain' });
    assert.equal(held.certificate.role, 'manager');
    assert.equal(authority.node(held.certificate.nodeId).Spec.Availability, 'drain');
  });

  it('skips a manager that does not answer', async () => {
    const held = await enter(agent(), undefined, [deadAddress, authority.address]);
    assert.equal(held.certificate.role, 'worker');
  });

  it('reports each manager address that was unreachable, with the reason', async () => {
    await assert.rejects(enter(agent(), undefined, [deadAddress, 'localhost:1']), (error: Error) => {
      assert.match(error.message, /no manager could be reached: 127\.0\.0\.1:1: .*; localhost:1: /);
      assert.match(error.message, /connection refused: nothing listens there/);
      assert.ok(!error.message.includes('Resolution note'));
      return true;
    });
    await assert.rejects(enter(agent(), undefined, ['nowhere.invalid:2377']), {
      code: 'unavailable',
      message: /the name in nowhere\.invalid:2377 can't be resolved/,
    });
    await assert.rejects(enter(agent(), undefined, []), /no address of a manager is known/);
  });

  it('times out when a host accepts connections but never answers', async () => {
    const taken: Socket[] = [];
    const mute = createServer((socket) => {
      taken.push(socket);
      socket.on('error', () => {}).resume();
    }).listen(0, '127.0.0.1');
    await new Promise((resolve) => mute.once('listening', resolve));
    const address = `127.0.0.1:${(mute.address() as AddressInfo).port}`;
    // gRPC gets the deadline in real time, and this clock is nearly ten seconds behind real time.
    let behindMs = 9_700;
    const clock = { ...bound(authority.clock), now: () => Date.now() - behindMs };
    const identity = new AgentIdentity({
      directory,
      clock,
      random: seededRandom(1),
      log: silentLog,
      version: packageVersion(),
      managers: () => managers,
    });
    try {
      await assert.rejects(enter(identity, undefined, [address]), /no answer within 0\.\d s/);
      // The second manager has the same time limit, and must be able to answer on a busy machine.
      behindMs = 5_000;
      await enter(identity, undefined, [address, authority.address]);
    } finally {
      mute.close();
      for (const socket of taken) socket.destroy();
    }
  });

  it('does not join through a manager that belongs to a different cluster than the token', async () => {
    const { secret } = parseJoinToken(authority.cluster.JoinTokens.Worker);
    const token = formatJoinToken({ rootDigest: '1'.repeat(50), secret });
    await assert.rejects(enter(agent(), token), (error: Error) => {
      assert.match(error.message, new RegExp(`^${authority.address}: .*does not match the join token`));
      assert.ok(!error.message.includes(secret));
      return true;
    });
    assert.equal(authority.store.count('node'), 1);
  });

  it('passes on the error when a manager rejects the join', async () => {
    const { Worker } = authority.cluster.JoinTokens;
    await authority.edit((cluster) =>
      withRotated(cluster, { worker: true, manager: true, unlockKey: false }, authority.random),
    );
    await assert.rejects(enter(agent(), Worker), {
      code: 'permission-denied',
      message: /may have been rotated/,
    });
    await assert.rejects(enter(agent(), 'SWMTKN-1-short'), { code: 'invalid-argument' });
  });

  it('stops joining when the signal aborts', async () => {
    await assert.rejects(
      agent().obtain({
        token: authority.cluster.JoinTokens.Worker,
        addresses: managers,
        signal: AbortSignal.abort(),
      }),
      { code: 'timeout' },
    );
    assert.deepEqual(readdirSync(parent), []);
  });

  it('completes a key replacement that a power failure interrupted', async () => {
    const held = await enter(agent());
    renameSync(file('swarm-node.key'), file('swarm-node.key.next'));
    writeFileSync(file('swarm-node.key'), 'the key before', { mode: 0o600 });
    assert.deepEqual(await agent().load(), held);
    assert.equal(readFileSync(file('swarm-node.key'), 'utf8'), held.identity.keyPem);
  });

  describe('a node’s key that is encrypted with an unlock key', () => {
    const manager = async () => {
      const identity = agent();
      return { identity, held: await enter(identity, authority.cluster.JoinTokens.Manager) };
    };
    const [first, second] = [newUnlockKey(seededRandom(7)), newUnlockKey(seededRandom(8))];
    const isLocked = (reason: string | undefined) => (error: Error) => {
      assert.ok(isShoalError(error, 'locked'));
      assert.match(error.message, /needs to be unlocked/);
      assert.equal(error.details.reason, reason);
      return true;
    };

    it('opens only with that unlock key, even after renewals', async () => {
      const { identity, held } = await manager();
      await identity.sealUnder(first);
      assert.match(readFileSync(file('swarm-node.key'), 'utf8'), /^-----BEGIN ENCRYPTED PRIVATE KEY-----/);
      assert.equal(statSync(file('swarm-node.key')).mode & 0o777, 0o600);
      await assert.rejects(agent().load(), (error: Error) => {
        assert.ok(isShoalError(error, 'locked') && error.details.nodeId === held.certificate.nodeId);
        return isLocked(undefined)(error);
      });
      await assert.rejects(agent().load(second), isLocked('wrong-key'));
      await assert.rejects(agent().load('no key'), isLocked('wrong-key'));
      assert.deepEqual(await agent().load(first), held);
      const renewed = await identity.renew();
      await assert.rejects(agent().load(), isLocked(undefined));
      assert.deepEqual(await agent().load(first), renewed);
      await identity.sealUnder(second);
      await assert.rejects(agent().load(first), isLocked('wrong-key'));
      await identity.sealUnder(undefined);
      assert.deepEqual(await agent().load(), renewed);
    });

    it('opens with the same unlock key as the node’s other files after a power failure during a change of that key', async () => {
      const { identity, held } = await manager();
      const changes: [string | undefined, string | undefined][] = [
        [undefined, first],
        [first, second],
        [second, undefined],
      ];
      for (const [before, after] of changes) {
        const dies = async (disk: 'before' | 'after') => {
          await assert.rejects(
            identity.sealUnder(after, async () => {
              // In the case 'before', the other files are not written yet. In the case 'after', they are complete.
              assert.deepEqual(await agent().load(before), held);
              throw new Error(disk);
            }),
            { message: disk },
          );
        };
        await dies('before');
        assert.deepEqual(await agent().load(before), held);
        await dies('after');
        assert.deepEqual(await agent().load(after ?? before), held);
        await identity.sealUnder(after);
        assert.deepEqual(await agent().load(after), held);
      }
    });

    it('is stored unencrypted once the node is a worker, because a worker must start without an unlock key', async () => {
      const { identity, held } = await manager();
      await identity.sealUnder(first);
      const { nodeId } = held.certificate;
      await authority.editNode(nodeId, (node) => ({ ...node, Spec: { ...node.Spec, Role: 'worker' } }));
      const worker = await identity.renew();
      assert.equal(worker.certificate.role, 'worker');
      assert.deepEqual(await agent().load(), worker);
      await identity.sealUnder(first);
      assert.deepEqual(await agent().load(), worker);
    });
  });

  it('rejects identity files that do not match each other', async () => {
    await enter(agent());
    writeFileSync(file('swarm-node.key'), 'no key');
    await assert.rejects(agent().load(), { code: 'corrupted', message: /no swarm-node\.key that matches/ });
    rmSync(file('swarm-root-ca.crt'));
    await assert.rejects(agent().load(), { code: 'corrupted', message: /no swarm-root-ca\.crt/ });
  });

  it('deletes all files when the node leaves', async () => {
    const identity = agent();
    await enter(identity);
    await identity.clear();
    assert.equal(identity.current(), undefined);
    assert.deepEqual(readdirSync(directory), []);
    await assert.rejects(identity.renew(), /not part of a cluster/);
  });

  describe('certificate renewal', () => {
    const wish = async (nodeId: string, role: NodeRole) =>
      authority.editNode(nodeId, (node) => ({ ...node, Spec: { ...node.Spec, Role: role } }));

    it('happens between 50 % and 80 % of the lifetime, with a new key', async () => {
      const identity = agent();
      const first = await enter(identity);
      identity.startRenewing();
      const lifeMs = 7_200_000;
      await authority.clock.run(0.5 * lifeMs - 1_000);
      await settle();
      assert.equal(identity.current(), first, 'it is not renewed before half of its lifetime');
      await authority.clock.run(0.3 * lifeMs + 1_000);
      await waitFor(() => identity.current() !== first, 'renewal');
      const second = identity.current()!;
      assert.equal(second.certificate.nodeId, first.certificate.nodeId);
      assert.notEqual(second.identity.keyPem, first.identity.keyPem);
      assert.ok(second.certificate.notAfterMs > first.certificate.notAfterMs);
      assert.deepEqual(await agent().load(), second);
      await authority.clock.run(0.5 * lifeMs - 1_000);
      await settle();
      assert.equal(identity.current(), second, 'the one after is not renewed before half of its lifetime');
    });

    it('happens within a minute when the wall clock jumps forward to near the certificate’s expiry', async () => {
      let wrongMs = 0;
      const clock = { ...bound(authority.clock), now: () => authority.clock.now() + wrongMs };
      const identity = agent(1, clock);
      const first = await enter(identity);
      identity.startRenewing();
      wrongMs = 6_500_000;
      await authority.clock.run(60_000);
      await waitFor(() => identity.current() !== first, 'renewal');
    });

    it('is scheduled at a random time, or immediately when it is overdue', () => {
      const certificate = {
        nodeId: asId<never>('n'),
        clusterId: asId<never>('c'),
        role: 'worker' as const,
        notBeforeMs: 0,
        notAfterMs: 11 * 3_600_000,
      };
      const hourMs = 3_600_000;
      assert.equal(renewalDelayMs(certificate, hourMs, 0), 5 * hourMs);
      assert.equal(renewalDelayMs(certificate, hourMs, 0.999_999_9) < 8 * hourMs, true);
      assert.equal(renewalDelayMs(certificate, 10 * hourMs, 0.5), 0);
    });

    it('is retried while no manager answers', async () => {
      const identity = agent();
      const first = await enter(identity);
      identity.startRenewing();
      managers = [deadAddress];
      identity.renewSoon();
      await waitFor(() => authority.clock.nextDueMs()! < 1_000, 'the first retry');
      managers = [authority.address];
      await authority.clock.run(1_000);
      await waitFor(() => identity.current() !== first, 'renewal');
    });

    it('fetches a manager certificate right after a promotion, and retries until it gets a worker certificate after a demotion', async () => {
      const identity = agent();
      const { nodeId } = (await enter(identity)).certificate;
      identity.startRenewing();
      await wish(nodeId, 'manager');
      identity.expectRole('manager');
      await waitFor(() => identity.current()?.certificate.role === 'manager', 'promotion');
      const ManagerStatus = { Reachability: 'reachable', Addr: '10.0.0.2:2377' } as const;
      await authority.editNode(nodeId, (node) => ({ ...node, ManagerStatus }));
      await wish(nodeId, 'worker');
      const before = identity.current();
      identity.expectRole('worker');
      await waitFor(() => identity.current() !== before, 'a certificate, still of a manager');
      assert.equal(identity.current()?.certificate.role, 'manager');
      await waitFor(() => authority.clock.nextDueMs()! - authority.clock.monotonicMs() < 1_000, 'a retry');
      await authority.editNode(nodeId, ({ ManagerStatus: _left, ...node }) => node);
      await authority.clock.run(1_000);
      await waitFor(() => identity.current()?.certificate.role === 'worker', 'demotion');
    });

    it('reports that the node was removed', async () => {
      const identity = agent();
      const { nodeId } = (await enter(identity)).certificate;
      await authority.propose([{ op: 'remove', kind: 'node', id: nodeId }]);
      await assert.rejects(identity.renew(), {
        code: 'permission-denied',
        message: /was removed from the cluster/,
      });
    });
  });

  it('loses neither change when a renewal and new root certificates arrive at the same time', async () => {
    const identity = agent();
    const first = await enter(identity);
    const other = await TestAuthority.start({ seed: 99 });
    await other.stop();
    const both = first.identity.rootsPem + other.cluster.TLSInfo.TrustRoot;
    await Promise.all([identity.renew(), identity.setRoots(both), identity.setRoots(both), identity.renew()]);
    const held = identity.current()!;
    assert.equal(held.identity.rootsPem, both);
    assert.notEqual(held.identity.certificatePem, first.identity.certificatePem);
    assert.deepEqual(await agent().load(), held);
  });

  it('discards a renewal that is in progress when the node leaves', async () => {
    const identity = agent();
    await enter(identity);
    const renewal = identity.renew();
    await identity.clear();
    await assert.rejects(renewal, /not part of a cluster/);
    assert.deepEqual(readdirSync(directory), []);
  });

  it('rejects a root certificate that did not issue the node’s certificate', async () => {
    const identity = agent();
    const held = await enter(identity);
    const other = await TestAuthority.start({ seed: 99 });
    try {
      await identity.setRoots(other.cluster.TLSInfo.TrustRoot);
      assert.deepEqual(identity.current(), held);
      const both = held.identity.rootsPem + other.cluster.TLSInfo.TrustRoot;
      await identity.setRoots(both);
      assert.equal(identity.current()?.identity.rootsPem, both);
      assert.equal(readFileSync(file('swarm-root-ca.crt'), 'utf8'), both);
    } finally {
      await other.stop();
    }
  });
});
