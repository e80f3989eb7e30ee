/** Tests when a node may re-enrol. */
import assert from 'node:assert/strict';
import { sign, X509Certificate } from 'node:crypto';
import { bootstrapCluster } from '../../../manager/ca/bootstrap.ts';
import {
  authorizeReEnrolment,
  issuedAfter,
  readReturnWithinMs,
  x509Reader,
} from '../../../manager/ca/re-enrolment.ts';
import { createRoot, issueLocally, type LocalIssue } from '../../../manager/ca/root.ts';
import { type NodeId, newId } from '../../../proto/objects/ids.ts';
import type { Cluster, ClusterNode } from '../../../proto/objects/objects.ts';
import { returnWithinLabel } from '../../../proto/options/cluster-settings.ts';
import { reEnrolmentStatement } from '../../../proto/pki/credentials.ts';
import { isShoalError } from '../../../proto/runtime/errors.ts';
import { VirtualClock } from '../../simulation/effects/clock.ts';
import { seededRandom } from '../../simulation/effects/random.ts';

const dayMs = 86_400_000;
const startMs = Date.parse('2026-01-01T00:00:00.000Z');

describe('re-enrolment of a node', () => {
  const random = seededRandom(3);
  let cluster: Cluster;
  let node: ClusterNode;

  before(async () => {
    const made = await bootstrapCluster({ random, clock: new VirtualClock(startMs) });
    cluster = made.cluster;
    node = { ...made.node, Private: { ...made.node.Private } };
  });

  const issue = (now = startMs, of = cluster, nodeId = node.ID): Promise<LocalIssue> =>
    issueLocally(of, { nodeId, role: 'worker' }, { now, random });
  const knowing = (pem: string, formerPem?: string): ClusterNode => ({
    ...node,
    Private: {
      ...node.Private,
      Certificate: {
        State: 'issued',
        Csr: '',
        Pem: pem,
        ...(formerPem ? { FormerDigests: [x509Reader.digest(formerPem)] } : {}),
      },
    },
  });
  const bring = ({ identity }: LocalIssue, requestPem: string, keyPem = identity.keyPem) => ({
    certificatePem: identity.certificatePem,
    requestPem,
    signature: sign('sha256', reEnrolmentStatement(identity.certificatePem, requestPem), keyPem),
  });
  const refuses = (run: () => void, code: string, message: RegExp): void => {
    assert.throws(run, (error) => isShoalError(error) && error.code === code && message.test(error.message));
  };

  it('takes the name and the proof of the key from the same certificate', async () => {
    const [victim, other] = [
      await issue(startMs + 1_000),
      await issue(startMs, cluster, newId<NodeId>(random)),
    ];
    // OpenSSL also reads a block with this older heading.
    const olderBlock = other.identity.certificatePem.replaceAll(' CERTIFICATE', ' X509 CERTIFICATE');
    const certificatePem = `${olderBlock}\n${victim.identity.certificatePem}`;
    const request = bring({ ...other, identity: { ...other.identity, certificatePem } }, other.requestPem);
    const known = knowing((await issue()).identity.certificatePem);
    refuses(
      () => authorizeReEnrolment(cluster, known, request, startMs),
      'permission-denied',
      /not signed with its key/,
    );
  });

  it('is allowed only within the time limit, and only with the node’s last or previous certificate', async () => {
    const [older, former, last] = [await issue(), await issue(startMs + 1_000), await issue(startMs + 2_000)];
    const { requestPem } = await issue();
    const known = knowing(last.identity.certificatePem, former.identity.certificatePem);
    const endMs = startMs + 90 * dayMs;
    authorizeReEnrolment(cluster, known, bring(last, requestPem), startMs);
    authorizeReEnrolment(cluster, known, bring(former, requestPem), endMs + 29 * dayMs);
    refuses(
      () => authorizeReEnrolment(cluster, known, bring(older, requestPem), startMs),
      'permission-denied',
      /not the latest certificate/,
    );
    refuses(
      () => authorizeReEnrolment(cluster, known, bring(last, requestPem), endMs + 31 * dayMs),
      'unauthenticated',
      /expired at 2026-04-01T00:00:02\.000Z.*no later than 720h.*--return-within 2160h`/,
    );
    refuses(
      () => authorizeReEnrolment(cluster, known, bring(last, requestPem, former.identity.keyPem), startMs),
      'permission-denied',
      /not signed with its key/,
    );
    const other = { ...bring(last, requestPem), requestPem: (await issue()).requestPem };
    refuses(
      () => authorizeReEnrolment(cluster, known, other, startMs),
      'permission-denied',
      /not signed with its key/,
    );
    refuses(
      () => authorizeReEnrolment(cluster, node, { ...bring(last, ''), certificatePem: 'x' }, 0),
      'invalid-argument',
      /./,
    );
  });

  it('is allowed when the clock of the certificate’s issuer was a year behind', async () => {
    const yearMs = 365 * dayMs;
    const [behind, now] = [startMs - yearMs, startMs + dayMs];
    const last = await issue(behind);
    const { requestPem } = await issue();
    const known = knowing(last.identity.certificatePem);
    refuses(
      () => authorizeReEnrolment(cluster, known, bring(last, requestPem), now),
      'unauthenticated',
      /no later/,
    );
    assert.deepEqual(issuedAfter(cluster, now), {});
    const young = { ...cluster, CreatedAt: new Date(startMs).toISOString(), UpdatedAt: '' };
    assert.deepEqual(issuedAfter(young, behind), { IssuedAfter: startMs });
    const dated = { ...known.Private.Certificate!, IssuedAfter: startMs };
    const recorded = { ...known, Private: { ...known.Private, Certificate: dated } };
    authorizeReEnrolment(cluster, recorded, bring(last, requestPem), now);
    refuses(
      () => authorizeReEnrolment(cluster, recorded, bring(last, requestPem), startMs + 121 * dayMs),
      'unauthenticated',
      /expired at 2026-04-01/,
    );
  });

  it('is refused with a retryable error while the manager’s clock is earlier than the certificate’s recorded issue time', async () => {
    const last = await issue(startMs - 800 * dayMs);
    const { requestPem } = await issue();
    const known = knowing(last.identity.certificatePem);
    const Certificate = { ...known.Private.Certificate!, IssuedAfter: startMs };
    const recorded = { ...known, Private: { ...known.Private, Certificate } };
    refuses(
      () => authorizeReEnrolment(cluster, recorded, bring(last, requestPem), startMs - dayMs / 2),
      'unavailable',
      /this manager's clock says 2025-12-31T12:00.*the cluster has already recorded the later time 2026-01-01T00:00.*correct/,
    );
    authorizeReEnrolment(cluster, recorded, bring(last, requestPem), startMs + 1);
  });

  it('is allowed when the recorded issue time is in the future and the certificate predates the cluster', async () => {
    const created = { ...cluster, CreatedAt: new Date(startMs).toISOString() };
    const last = await issue(startMs - 300 * dayMs);
    const { requestPem } = await issue();
    const known = knowing(last.identity.certificatePem);
    const Certificate = { ...known.Private.Certificate!, IssuedAfter: startMs + 2_000 * dayMs };
    const recorded = { ...known, Private: { ...known.Private, Certificate } };
    authorizeReEnrolment(created, recorded, bring(last, requestPem), startMs + dayMs);
    refuses(
      () => authorizeReEnrolment(created, recorded, bring(last, requestPem), startMs + 121 * dayMs),
      'unavailable',
      /can't tell when/,
    );
  });

  it('the root certificate is valid today, even when it was created with a wrong clock', async () => {
    for (const now of [0, startMs, startMs + 365 * dayMs]) {
      const { certificatePem } = await createRoot({ now, random });
      const { validFrom, validTo } = new X509Certificate(certificatePem);
      assert.ok(
        Date.parse(validFrom) < startMs - 365 * dayMs && Date.parse(validTo) > startMs + 7_000 * dayMs,
      );
    }
  });

  it('is allowed with a newer certificate from the current root, but not with a certificate from a replaced root', async () => {
    const last = await issue(startMs);
    const own = await issue(startMs + 100 * dayMs);
    const { requestPem } = await issue();
    const known = knowing(last.identity.certificatePem);
    authorizeReEnrolment(cluster, known, bring(own, requestPem), startMs + 100 * dayMs);
    const next = await createRoot({ now: startMs, random });
    const replaced: Cluster = {
      ...cluster,
      TLSInfo: { ...cluster.TLSInfo, TrustRoot: next.certificatePem },
      Private: { ...cluster.Private, CaKeyPem: next.keyPem },
    };
    // Anyone who has the old root's key can create such a certificate. Replacing the root must make that key useless.
    refuses(
      () => authorizeReEnrolment(replaced, known, bring(own, requestPem), startMs),
      'permission-denied',
      /not the latest certificate/,
    );
    authorizeReEnrolment(replaced, known, bring(last, requestPem), startMs);
  });

  it('is refused with the certificate of another node or another cluster', async () => {
    const last = await issue();
    const { requestPem } = await issue();
    const known = knowing(last.identity.certificatePem);
    const other = { ...known, ID: newId<NodeId>(random) };
    refuses(
      () => authorizeReEnrolment(cluster, other, bring(last, requestPem), startMs),
      'permission-denied',
      /it belongs to another cluster/,
    );
    const elsewhere = (await bootstrapCluster({ random, clock: new VirtualClock(startMs) })).cluster;
    refuses(
      () => authorizeReEnrolment(elsewhere, known, bring(last, requestPem), startMs),
      'permission-denied',
      /it belongs to another cluster/,
    );
  });

  it('is limited to the period in the cluster’s settings, and refused when that period is 0s', async () => {
    assert.equal(readReturnWithinMs({}), 30 * dayMs);
    assert.equal(readReturnWithinMs({ [returnWithinLabel]: '1h30m' }), 5_400_000);
    for (const text of ['', 'long', '-1h', '5']) {
      assert.throws(() => readReturnWithinMs({ [returnWithinLabel]: text }), { code: 'invalid-argument' });
    }
    const last = await issue();
    const { requestPem } = await issue();
    const known = knowing(last.identity.certificatePem);
    const never = { ...cluster, Spec: { ...cluster.Spec, Labels: { [returnWithinLabel]: '0s' } } };
    authorizeReEnrolment(never, known, bring(last, requestPem), startMs + 90 * dayMs);
    refuses(
      () => authorizeReEnrolment(never, known, bring(last, requestPem), startMs + 90 * dayMs + 1),
      'unauthenticated',
      /expired/,
    );
  });
});
