/** Tests answers that Let's Encrypt gives and pebble doesn't. A server in front of pebble replays them in Boulder's words. */

import assert from 'node:assert/strict';
import { X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import https from 'node:https';
import type { AddressInfo } from 'node:net';
import { text } from 'node:stream/consumers';
import { renewalChanges, retryChanges } from '../../../manager/model/routes/certificate-retry.ts';
import { plain } from '../../plain.ts';
import { OrderingCluster } from './ordering-cluster.ts';
import { Pebble } from './pebble.ts';

const host = 'shop.shoal.test';
const hourMs = 3_600_000;

type Answer = [status: number, body: object];
const problem = (status: number, type: string, detail: string): Answer => [
  status,
  { type: `urn:ietf:params:acme:error:${type}`, detail },
];

describe("manager/certificates: answers of Let's Encrypt", function () {
  this.timeout(60_000);
  let pebble: Pebble;
  let front: https.Server;
  let origin: string;
  let cluster: OrderingCluster;
  /** May replace pebble's answer to a request. */
  let replace: (path: string, body: string) => Answer | undefined;
  /** The field `replaces` of each request for an order. */
  let replaced: (string | undefined)[];

  before(async () => {
    pebble = await Pebble.start({ PEBBLE_WFE_NONCEREJECT: '0' });
    // Pebble builds its URLs from the Host header, so all requests come here.
    front = https.createServer(pebble.identity, (request, response) => {
      const { method, headers, url = '' } = request;
      const forwarded = https.request(new URL(url, pebble.directory), { method, headers, ca: pebble.ca });
      forwarded.on('error', () => response.destroy());
      text(request).then(
        (body) => {
          if (url === '/order-plz')
            replaced.push(JSON.parse(Buffer.from(JSON.parse(body).payload, 'base64url').toString()).replaces);
          forwarded.end(body);
        },
        () => forwarded.destroy(),
      );
      forwarded.on('response', async (answer) => {
        const body = await text(answer).catch(() => '');
        const [status, other] = replace(url, body) ?? [answer.statusCode!];
        const { 'content-length': _, ...rest } = answer.headers;
        response.writeHead(status, rest).end(other ? JSON.stringify(other) : body);
      });
    });
    await once(front.listen(0, '127.0.0.1'), 'listening');
    origin = `https://127.0.0.1:${(front.address() as AddressInfo).port}`;
  });
  after(() => {
    front?.close().closeAllConnections();
    return pebble?.stop();
  });
  afterEach(() => cluster.stop());

  function begin(answers: typeof replace): void {
    replace = answers;
    replaced = [];
    cluster = new OrderingCluster(pebble);
    cluster.agree({}, { directory: `${origin}/dir`, ca: pebble.ca });
    cluster.route(host);
    cluster.lead();
  }
  const refuseOrders = (answer: Answer) => begin((path) => (path === '/order-plz' ? answer : undefined));
  function skip(durationMs: number): void {
    cluster.aheadMs += durationMs;
    cluster.lead();
  }

  it('explains the weekly limit of a domain', async () => {
    const detail = 'too many certificates (50) already issued for "shoal.test" in the last 168h0m0s';
    refuseOrders(problem(429, 'rateLimited', detail));
    const { Message, Remedy } = await cluster.failure(host);
    assert.match(`${Message}: ${Remedy}`, /limit of new certificates for the domain.*50.*wildcard/);
  });

  it('shows the whole link that resumes a paused name', async () => {
    const link = `https://portal.shoal.test/sfe/v1/unpause?jwt=${'a.B-_'.repeat(120)}`;
    const detail = `Your account is temporarily prevented from requesting certificates for ${host} and possibly others. Please visit: ${link}`;
    refuseOrders(problem(429, 'rateLimited', detail));
    const { Message, Remedy } = await cluster.failure(host);
    assert.match(Message, /has paused orders for shop.shoal.test/);
    assert.equal(plain(Remedy), `open ${link} to resume them, then run "shoal route retry ${host}"`);
  });

  it('explains a revoked account, and registers no other account', async () => {
    const detail = 'Unable to validate JWS :: Account is not valid, has status "revoked"';
    refuseOrders(problem(403, 'unauthorized', detail));
    const { Message, Remedy, Refusals } = await cluster.failure(host);
    assert.match(`${Message}: ${Remedy}`, /has revoked the cluster's account.*--acme-directory/);
    assert.deepEqual([Refusals, cluster.count('register')], [0, 1]);
  });

  it('replaces a deactivated account', async () => {
    const refusal = problem(403, 'unauthorized', 'Account is not valid, has status "deactivated"');
    begin((path) => (path === '/order-plz' && cluster.count('register') === 1 ? refusal : undefined));
    await cluster.issued(host);
    assert.deepEqual([cluster.warnings, cluster.count('register')], [[], 2]);
  });

  it('continues the order when the challenge is already being validated', async () => {
    const conflict = problem(409, 'conflict', 'Authorization is already being validated');
    begin((path) => (path.startsWith('/chalZ/') ? conflict : undefined));
    await cluster.until(() => cluster.record(host).Issued ?? cluster.record(host).Failure);
    assert.deepEqual([cluster.warnings, cluster.count('createOrder')], [[], 1]);
  });

  /** Keeps the first order in the state `processing`, until the leader has stored that as a failure. */
  async function stall(): Promise<void> {
    let polls = 0;
    begin((path, body) => {
      const isStalled = path.startsWith('/my-order/') && cluster.count('finalize') > 0;
      if (!isStalled || cluster.count('createOrder') > 1) return undefined;
      // Each poll takes long by the leader's clock.
      if (++polls <= 2) cluster.aheadMs += 50_000;
      return [200, { ...JSON.parse(body), status: 'processing' }];
    });
    assert.match((await cluster.failure(host)).Remedy, /route retry/);
  }

  it('gives up an order that is still processing after an hour', async () => {
    await stall();
    skip(hourMs);
    assert.match((await cluster.failure(host, 2)).Message, /did not complete the order.*an hour/);
    assert.equal(cluster.record(host).Order, undefined);
    skip(60_000);
    await cluster.issued(host);
  });

  it('replaces an order that is still processing when a user retries, even during an attempt', async () => {
    await stall();
    const reads = cluster.count('readOrder');
    skip(60_000);
    await cluster.until(() => cluster.count('readOrder') > reads + 1);
    assert.equal(cluster.count('createOrder'), 1);
    cluster.apply(...retryChanges(cluster.store, host));
    await cluster.issued(host);
  });

  it('renews a certificate once when its renewal window has moved to the past, and not before', async () => {
    const asked: string[] = [];
    const window = (fromMs: number): Answer => {
      const [start, end] = [fromMs, fromMs + hourMs].map((ms) => new Date(Date.now() + ms));
      return [200, { suggestedWindow: { start, end } }];
    };
    const answers = [
      window(100 * hourMs),
      problem(500, 'serverInternal', 'down'),
      [200, { suggestedWindow: { start: 'soon' } }] as Answer,
    ];
    begin((path, body) => {
      if (path === '/dir') return [200, { ...JSON.parse(body), renewalInfo: `${origin}/ari` }];
      return path.startsWith('/ari/') ? (answers[asked.push(path) - 1] ?? window(-2 * hourMs)) : undefined;
    });
    const first = await cluster.issued(host);
    for (const count of [1, 2, 3, 4]) {
      assert.equal(cluster.count('createOrder'), 1);
      cluster.aheadMs += 7 * hourMs;
      await cluster.hurryUntil(() => cluster.count('connect') > count + 1);
      await cluster.until(() => cluster.finished.filter((call) => call === 'renewalWindow').length === count);
    }
    await cluster.issued(host, first);
    const [, keyId, serial] = /^\/ari\/([\w-]+)\.([\w-]+)$/.exec(asked[0]!)!;
    assert.deepEqual(replaced, [undefined, `${keyId}.${serial}`]);
    const leaf = new X509Certificate(first.Chain);
    assert.ok(leaf.raw.includes(Buffer.from(keyId!, 'base64url')));
    assert.equal(
      BigInt(`0x${Buffer.from(serial!, 'base64url').toString('hex')}`),
      BigInt(`0x${leaf.serialNumber}`),
    );
    const endMs = cluster.aheadMs + 130_000;
    await cluster.hurryUntil(() => cluster.aheadMs > endMs);
    assert.deepEqual(
      [asked.length, cluster.count('createOrder'), cluster.record(host).Failure],
      [4, 2, undefined],
    );
  });

  it('renews without naming the old certificate when the authority refuses that', async () => {
    begin((path, body) => {
      if (path === '/dir') return [200, { ...JSON.parse(body), renewalInfo: `${origin}/ari` }];
      const isRefused = path === '/order-plz' && replaced.at(-1);
      return isRefused ? problem(409, 'alreadyReplaced', 'already has a replacement order') : undefined;
    });
    const first = await cluster.issued(host);
    cluster.apply(...renewalChanges(cluster.store, [host]));
    await cluster.issued(host, first);
    assert.deepEqual([replaced.map(Boolean), cluster.warnings], [[false, true, false], []]);
  });

  it('names no old certificate to an authority without renewal information', async () => {
    begin(() => undefined);
    const first = await cluster.issued(host);
    cluster.apply(...renewalChanges(cluster.store, [host]));
    await cluster.issued(host, first);
    assert.deepEqual(replaced, [undefined, undefined]);
  });

  it('keeps a certificate when the authority has no renewal information', async () => {
    begin(() => undefined);
    await cluster.issued(host);
    skip(7 * hourMs);
    await cluster.until(() => cluster.finished.includes('renewalWindow'));
    assert.deepEqual([cluster.warnings, cluster.record(host).IsRenewalRequested], [[], undefined]);
  });
});
