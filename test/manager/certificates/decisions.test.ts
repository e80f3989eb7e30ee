/** Tests when certificates are ordered, and which messages users get when an order fails. */

import assert from 'node:assert/strict';
import { waitAfter } from '../../../manager/certificates/early-renewals.ts';
import {
  authorityFault,
  type Fault,
  type Findings,
  noServingNode,
  onlyFailedNodes,
  printable,
  refusal,
  unknownName,
} from '../../../manager/certificates/faults.ts';
import { failureAfter, nextStep, type Step } from '../../../manager/certificates/next-step.ts';
import type { HostCertificate, OrderFailure } from '../../../manager/model/kinds/certificates.ts';
import { makeNode } from '../orchestrator/world/objects.ts';
import { testCertificate } from './examples.ts';

const { Issued, Order, ...bare } = testCertificate;
const host = bare.ID;
const agreement = { directory: Issued.Directory, digest: 'a' };
const minuteMs = 60_000;
const day = (number: number) => Date.parse(Issued.NotBefore) + number * 1_440 * minuteMs;
const iso = (ms: number) => new Date(ms).toISOString();
const noFindings: Findings = { addresses: [], allowedIssuers: [], servers: [] };
const refused = refusal({ type: 'connection', detail: '' }, host, noFindings);
const failedAt = (ms: number, digest = 'a') => failureAfter(undefined, refused, digest, ms);

describe('manager/certificates: choosing the next step', () => {
  const Own = { ...Issued, Fingerprint: '', SecretIDs: [] };
  const order = (at: number): Step => ({ do: 'order', at });
  const cases: [string, Partial<HostCertificate>, number, Step][] = [
    ['orders a new name at once', {}, 1, order(day(1))],
    ['renews after two thirds of the lifetime', { Issued }, 1, order(day(60))],
    ['renews an expired certificate at once', { Issued }, 99, order(day(99))],
    [
      'replaces the certificate of another directory',
      { Issued: { ...Issued, Directory: 'b' } },
      1,
      order(day(1)),
    ],
    ['continues an order that is early by this clock', { Issued, Order }, 59, order(day(59))],
    [
      'drops the order of another directory',
      { Issued, Order: { ...Order, Directory: 'b' } },
      1,
      { do: 'clear' },
    ],
    ['drops a failure when no renewal is due', { Issued, Failure: failedAt(day(1)) }, 1, { do: 'clear' }],
    ['orders nothing beside an own certificate', { Own }, 1, { do: 'nothing' }],
    ['drops an order when an own certificate comes', { Own, Order }, 1, { do: 'clear' }],
    ['waits after a failure', { Failure: failedAt(day(1)) }, 1, order(day(1) + minuteMs)],
    ['ends the wait when the settings change', { Failure: failedAt(day(1), 'b') }, 1, order(day(1))],
    [
      'waits no longer after a clock that was ahead',
      { Failure: failedAt(day(900)) },
      1,
      order(day(1) + minuteMs),
    ],
    [
      'does not renew again and again while the clock is far ahead',
      { Issued: { ...Issued, ReceivedAt: iso(day(900)) } },
      900,
      order(day(902)),
    ],
    [
      'renews in time after such a clock',
      { Issued: { ...Issued, ReceivedAt: iso(day(900)) } },
      1,
      order(day(60)),
    ],
  ];
  for (const [title, fields, days, step] of cases) {
    it(title, () =>
      assert.deepEqual(
        nextStep({ ...bare, ...fields }, { agreement, isRouted: true }, { now: day(days) }),
        step,
      ),
    );
  }

  it('does nothing until the ACME terms are accepted, and remembers the back-off of a host name without a route', () => {
    const present = { now: day(1) };
    assert.equal(nextStep(bare, { agreement: undefined, isRouted: true }, present).do, 'nothing');
    const record = { ...bare, Failure: failedAt(day(1)) };
    assert.equal(nextStep(record, { agreement, isRouted: false }, present).do, 'nothing');
  });
});

describe('manager/certificates: renewal windows', () => {
  const waitOf = (from: number, to: number, retryAfterMs?: number, chain = 'a') =>
    waitAfter({ startsInMs: from * minuteMs, endsInMs: to * minuteMs, retryAfterMs }, chain) / minuteMs;

  it('follows Retry-After between a minute and a day, and otherwise asks every 6 hours', () => {
    const waits = [1, 90 * minuteMs, 1e12, undefined].map((retryAfterMs) =>
      waitOf(9_000, 9_900, retryAfterMs),
    );
    assert.deepEqual(waits, [1, 90, 1_440, 360]);
  });

  it('spreads certificates over a window, and renews at once after the window', () => {
    const waits = [...'abc'].map((chain) => waitOf(60, 120, undefined, chain));
    assert.equal(new Set(waits.filter((wait) => wait >= 60 && wait < 120)).size, 3);
    assert.equal(waitOf(-60, 0), 0);
  });
});

describe('manager/certificates: the back-off', () => {
  const waitsOf = (faults: readonly Fault[]): number[] => {
    let failure: OrderFailure | undefined;
    return faults.map((fault) => {
      failure = failureAfter(failure, fault, 'a', failure ? Date.parse(failure.RetryAt) : day(1));
      assert.equal(failure.Since, iso(day(1)));
      return failure.WaitMs! / 1_000;
    });
  };
  const outage = authorityFault({ type: 'unreachable', detail: '' }, agreement.directory);
  const cases: [string, Fault[], number[]][] = [
    [
      'fails at most four validations an hour',
      Array(8).fill(refused),
      [60, 300, 900, 2400, 3600, 7200, 21600, 21600],
    ],
    [
      'fails only one validation a day in the end, so that the name is never paused',
      Array(12).fill(refused),
      [60, 300, 900, 2400, 3600, 7200, 21600, 21600, 43200, 86400, 86400, 86400],
    ],
    [
      'asks an unreachable authority at least every 10 minutes',
      Array(8).fill(outage),
      [5, 10, 20, 40, 80, 160, 320, 600],
    ],
    [
      'counts validations across other failures',
      [refused, noServingNode, unknownName, refused],
      [60, 2, 6.2, 300],
    ],
    ['does not count an outage as a validation', [outage, outage, refused], [5, 10, 60]],
    [
      'follows Retry-After for up to a week',
      [1, 1e6, 1e12].map((retryAfterMs) => ({ ...refused, retryAfterMs })),
      [60, 1000, 604800],
    ],
  ];
  for (const [title, faults, seconds] of cases) it(title, () => assert.deepEqual(waitsOf(faults), seconds));
});

describe('manager/certificates: messages', () => {
  const servers = [
    makeNode('up', {
      Status: { Addr: '10.0.0.1' },
      HostNetworks: [{ Kind: 'address', Address: '192.0.2.1/24' }],
    }),
    makeNode('lost', { Status: { Addr: '192.0.2.2', State: 'down' } }),
    makeNode('idle', { Status: { Addr: '192.0.2.3' }, RouteServer: { IsServing: false, Problems: [] } }),
  ];
  const cases: [string, string[], RegExp][] = [
    ['connection', ['192.0.2.1'], /on port 80 \(why\): open port 80 of the nodes/],
    [
      'connection',
      ['192.0.2.1', '192.0.2.2'],
      /192.0.2.2 is node lost, which is down.*remove 192.0.2.2 from DNS/,
    ],
    ['connection', ['192.0.2.3'], /node idle, which does not serve routes/],
    [
      'connection',
      ['192.0.2.9', '2001:db8::1'],
      /AAAA record 2001:db8::1.*correct or remove the AAAA record/,
    ],
    [
      'unauthorized',
      ['192.0.2.9'],
      /wrong answer.*192.0.2.9 is not the address of a node.*point the name to a node/,
    ],
    ['dns', [], /can't resolve shop.example.com.*public DNS/],
    ['caa', [], /they allow only "ca.example".*add a CAA record/],
    ['rateLimited', [], /rate limit for shop.example.com.*wait/],
    ['rejectedIdentifier', [], /issues no certificate.*--route-certificate/],
    ['badCSR', [], /did not complete the order for shop.example.com \(why\)/],
  ];
  it('no validation is requested for a host name that resolves only to failed nodes', () => {
    const lists = [['192.0.2.2', '192.0.2.3'], ['192.0.2.2', '192.0.2.1'], ['192.0.2.2', '192.0.2.9'], []];
    assert.deepEqual(
      lists.map((addresses) => onlyFailedNodes(addresses, servers)?.kind),
      ['name', undefined, undefined, undefined],
    );
  });
  for (const [type, addresses, expected] of cases) {
    it(`the ACME error ${type} is explained for a name with the addresses [${addresses}]`, () => {
      const findings = { addresses, allowedIssuers: ['ca.example'], servers };
      const { Message, Remedy } = refusal({ type, detail: 'why' }, host, findings);
      assert.match(`${Message}: ${Remedy}`, expected);
    });
  }

  it('a closed port is first blamed on the provider’s firewall if no node has a public address', () => {
    const servers = [makeNode('cloud', { Status: { Addr: '172.31.0.1' } })];
    const findings = { ...noFindings, addresses: ['203.0.113.1'], servers };
    const { Message, Remedy } = refusal({ type: 'connection', detail: 'timeout' }, host, findings);
    assert.doesNotMatch(Message, /is not the address of a node/);
    assert.match(Remedy, /^open port 80 in the provider's firewall.*forward port 80 of 203.0.113.1/);
  });

  it('control characters and bidirectional overrides are removed from a message', () => {
    assert.equal(printable('a\x1b\x07\r\nb\u202e\u009bc\u2028'), 'a b c');
  });
});
