/** Tests a node's certificate while its machine's wall clock is set forwards and backwards. */
import assert from 'node:assert/strict';
import type { AgentIdentityOptions, IdentityCalls } from '../../agent/identity/identity-options.ts';
import { AgentIdentity } from '../../agent/identity/node-identity.ts';
import { asId } from '../../proto/objects/ids.ts';
import type { NodeRole } from '../../proto/objects/objects.ts';
import type { NodeCertificate } from '../../proto/pki/certificate.ts';
import type { NodeIdentity } from '../../proto/rpc/grpc.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, silentLog } from '../../proto/runtime/runtime.ts';
import { MemoryFiles } from '../simulation/cluster/certificates.ts';
import { VirtualClock } from '../simulation/effects/clock.ts';
import { seededRandom } from '../simulation/effects/random.ts';

const hourMs = 3_600_000;
const dayMs = 24 * hourMs;
const yearMs = 365 * dayMs;

describe('the certificate of a node whose clock is changed', () => {
  let clock: VirtualClock;
  let aheadMs: number;
  let identity: AgentIdentity;
  let files: MemoryFiles;
  let events: string[];

  const wall: Clock = {
    now: () => clock.now() + aheadMs,
    monotonicMs: () => clock.monotonicMs(),
    after: (delayMs, action) => clock.after(delayMs, action),
  };
  /** Returns a certificate issued by an authority whose clock shows `now`. */
  const issued = (role: NodeRole, now: number, name: string): NodeIdentity => {
    const certificate: NodeCertificate = {
      nodeId: asId('n'),
      clusterId: asId('c'),
      role,
      notBeforeMs: now - hourMs,
      notAfterMs: now + 90 * dayMs,
    };
    return { certificatePem: JSON.stringify(certificate), keyPem: name, rootsPem: '' };
  };
  const name = () => identity.current()?.identity.keyPem;
  const unreachable = () => Promise.reject(new ShoalError('unavailable', 'no connection'));

  beforeEach(() => {
    clock = new VirtualClock();
    aheadMs = 0;
    files = new MemoryFiles();
    events = [];
  });
  afterEach(() => identity.stop());

  async function load(
    role: NodeRole,
    calls: Partial<IdentityCalls> = {},
    more: Partial<AgentIdentityOptions> = {},
  ): Promise<void> {
    identity = new AgentIdentity({
      directory: '',
      clock: wall,
      random: seededRandom(1),
      log: silentLog,
      version: '',
      managers: () => ['m'],
      files,
      calls: {
        verifyIdentity: ({ certificatePem }) => JSON.parse(certificatePem) as NodeCertificate,
        makeRequest: () => Promise.resolve({ requestPem: '', keyPem: 'renewed' }),
        requestCertificate: unreachable,
        requestReEnrolment: unreachable,
        requestUnlockKey: unreachable,
        ...calls,
      },
      ...(role === 'manager' ? { issueToSelf: async () => issued('manager', wall.now(), 'own') } : {}),
      ...more,
    });
    await identity.load();
    identity.startRenewing();
  }

  it('a manager issues itself a certificate when its stored certificate is not valid until next year', async () => {
    await files.write(issued('manager', clock.now() + yearMs, 'future'));
    await load('manager');
    await clock.run(1);
    assert.equal(name(), 'own');
    assert.equal((await files.read())?.identity.keyPem, 'future', 'the others know that one');
  });

  it('a manager notices a clock change, and returns to its stored certificate once the clock is correct', async () => {
    await files.write(issued('manager', clock.now(), 'known'));
    await load('manager');
    await clock.run(60_000);
    assert.equal(name(), 'known');
    aheadMs = yearMs;
    await clock.run(15_000);
    assert.equal(name(), 'own');
    aheadMs = 0;
    await clock.run(15_000);
    assert.equal(name(), 'known');
  });

  it('a manager with a slow clock issues itself a certificate when a received certificate is not valid yet', async () => {
    await files.write(issued('manager', clock.now(), 'known'));
    let requests = 0;
    await load('manager', {
      async requestCertificate() {
        requests += 1;
        return issued('manager', wall.now() + 2 * hourMs, 'early');
      },
    });
    await identity.renew();
    assert.equal(name(), 'own');
    assert.equal((await files.read())?.identity.keyPem, 'early', 'only that one is in the cluster’s record');
    await clock.run(60_000);
    assert.equal(requests, 1, 'another certificate would be just as early');
  });

  it('a worker that was rejected because its clock was ahead is notified when the clock is right', async () => {
    await files.write(issued('worker', clock.now(), 'known'));
    aheadMs = yearMs;
    await load(
      'worker',
      { requestReEnrolment: () => Promise.reject(new ShoalError('unauthenticated', 'too late')) },
      { onRejected: () => events.push('out'), onValidAgain: () => events.push('valid') },
    );
    await clock.run(60_000);
    assert.deepEqual(events, ['out']);
    aheadMs = 0;
    await clock.run(60_000);
    assert.deepEqual(events, ['out', 'valid']);
  });

  it('a removed node learns of its removal even when its certificate was issued by a clock that was ahead', async () => {
    await files.write(issued('worker', clock.now() + yearMs, 'future'));
    const refused = (code: 'unauthenticated' | 'permission-denied') => () =>
      Promise.reject(new ShoalError(code, 'refused'));
    await load(
      'worker',
      {
        requestCertificate: refused('unauthenticated'),
        requestReEnrolment: refused('permission-denied'),
      },
      { onRejected: () => events.push('out') },
    );
    identity.onCertificateRejected();
    await clock.run(60_000);
    assert.deepEqual(events, ['out']);
  });
});
