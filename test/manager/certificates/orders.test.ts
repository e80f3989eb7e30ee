/** Tests certificate orders against a real pebble ACME server. */

import assert from 'node:assert/strict';
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { once } from 'node:events';
import http from 'node:http';
import https from 'node:https';
import { type AddressInfo, connect } from 'node:net';
import { realClock, realRandom } from '../../../cli/runtime.ts';
import { acmeAdapter } from '../../../manager/certificates/acme-adapter.ts';
import type { Acme } from '../../../manager/certificates/authority.ts';
import { nameResolver } from '../../../manager/certificates/name-resolver.ts';
import { renewalChanges, retryChanges } from '../../../manager/model/routes/certificate-retry.ts';
import { leadsToRoots } from '../../../proto/pki/certificate.ts';
import { makeAuthority, makeRequest, signRequest } from '../../../proto/pki/x509.ts';
import { acmeAgreedLabel, acmeEmailLabel, defaultAcmeDirectory } from '../../../proto/routes/settings.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { freePort } from '../../cli/clusters/daemon.ts';
import { plain } from '../../plain.ts';
import { node, OrderingCluster } from './ordering-cluster.ts';
import { Pebble } from './pebble.ts';

const host = 'shop.shoal.test';

describe('manager/certificates: ordering from the ACME server pebble', function () {
  this.timeout(60_000);
  let pebble: Pebble;
  let cluster: OrderingCluster;

  before(async () => {
    pebble = await Pebble.start();
  });
  after(() => pebble?.stop());
  beforeEach(() => {
    pebble.log = '';
    pebble.addresses.clear();
    cluster = new OrderingCluster(pebble);
  });
  afterEach(() => cluster.stop());

  it('gets one certificate per host name using a single account, even for a name longer than 64 characters', async () => {
    const hosts = [
      host,
      `${'a'.repeat(60)}.${'b'.repeat(60)}.shoal.test`,
      ...[...'cdef'].map((one) => `${one}.${host}`),
    ];
    cluster.agree();
    cluster.route(...hosts);
    cluster.lead();
    for (const name of hosts) {
      const leaf = new X509Certificate((await cluster.issued(name)).Chain);
      const { Order, Failure, Private } = cluster.record(name);
      assert.equal(leaf.subjectAltName, `DNS:${name}`);
      assert.equal(leaf.publicKey.asymmetricKeyDetails?.namedCurve, 'prime256v1');
      assert.ok(leaf.checkPrivateKey(createPrivateKey(Private.Key!)));
      assert.deepEqual([Order, Failure, Private.OrderKey], [undefined, undefined, undefined]);
    }
    assert.deepEqual([pebble.orders, cluster.count('register'), cluster.warnings], [hosts.length, 1, []]);
  });

  const begin = (options: Parameters<OrderingCluster['lead']>[0] = {}): void => {
    cluster.agree();
    cluster.route(host);
    cluster.lead(options);
  };
  const renewalIsDue = (): void => {
    const { NotBefore, NotAfter } = cluster.record(host).Issued!;
    cluster.aheadMs += (Date.parse(NotAfter) - Date.parse(NotBefore)) * 0.67;
  };

  it("the cluster's own CA still works after the ACME client has loaded a second X.509 library", async () => {
    begin();
    await cluster.issued(host);
    const times = { notBeforeMs: 0, notAfterMs: Date.now() + 60_000, serial: realRandom.bytes(16) };
    const root = await makeAuthority({ commonName: 'root', ...times });
    const subject = { organization: 'o', unit: 'u', commonName: 'n' };
    const pem = await signRequest((await makeRequest()).requestPem, root, {
      subject,
      dnsNames: [],
      ...times,
    });
    assert.ok(leadsToRoots(pem, root.certificatePem));
  });

  it('contacts no server before the terms of this ACME directory are accepted', async () => {
    cluster.agree({ [acmeAgreedLabel]: 'https://127.0.0.1:1/other' });
    cluster.route(host);
    const Order = { Directory: pebble.directory, StartedAt: '' };
    cluster.apply({ op: 'merge', kind: 'certificate', id: cluster.record(host).ID, fields: { Order } });
    cluster.lead();
    await cluster.until(() => !cluster.record(host).Order);
    assert.deepEqual([cluster.calls, cluster.store.count('acmeAccount')], [[], 0]);
    cluster.agree();
    await cluster.issued(host);
  });

  it('places only one order when the leader changes after any step of a first order or a renewal', async () => {
    const stoppedAt = async (step: number): Promise<boolean> => {
      const own = new OrderingCluster(pebble);
      clusters.push(own);
      let steps = 0;
      own.afterStep = () => void (++steps === step && own.lead());
      own.agree();
      own.route(host);
      own.lead();
      const first = await own.issued(host).finally(() => own.stop());
      const wasReached = steps >= step;
      own.aheadMs = Date.parse(first.NotAfter) - Date.now();
      steps = 0;
      own.lead();
      await own.issued(host, first).finally(() => own.stop());
      assert.deepEqual([own.warnings, own.store.count('acmeAccount')], [[], 1], `step ${step}`);
      return wasReached;
    };
    const clusters: OrderingCluster[] = [];
    const reached = Promise.all(Array.from({ length: 24 }, (_, at) => stoppedAt(at + 1)));
    pebble.answer = (token) => clusters.map((one) => one.answer(token)).find(Boolean);
    assert.deepEqual(
      (await reached).filter((_, at) => at === 14 || at === 23),
      [true, false],
    );
    assert.equal(pebble.orders, 48);
    assert.equal(pebble.log.match(/Issued certificate serial/g)?.length, 48);
  });

  it('renews a certificate early with a new key, exactly once, when a user requests it', async () => {
    begin();
    const first = await cluster.issued(host);
    const { Key } = cluster.record(host).Private;
    cluster.apply(...renewalChanges(cluster.store, [host]));
    await cluster.issued(host, first);
    const { Private, IsRenewalRequested } = cluster.record(host);
    assert.deepEqual([Private.Key === Key, IsRenewalRequested, pebble.orders], [false, undefined, 2]);
  });

  it('keeps the old certificate while its renewal fails, and keeps the back-off when the leader changes', async () => {
    begin();
    const first = await cluster.issued(host);
    const { Key } = cluster.record(host).Private;
    const { answer } = pebble;
    pebble.answer = () => undefined;
    cluster.forgetAccount();
    renewalIsDue();
    cluster.lead();
    const { Message, Remedy, WaitMs } = await cluster.failure(host);
    assert.match(
      Message,
      /^the certificate authority got a wrong answer from shop.shoal.test on port 80 \(.*404/,
    );
    assert.match(plain(Remedy), /acme-challenge.*"shoal route retry shop.shoal.test"$/);
    const { Issued, Order, Private } = cluster.record(host);
    assert.deepEqual([WaitMs, Issued, Order, Private], [60_000, first, undefined, { Key }]);

    pebble.answer = answer;
    cluster.lead();
    cluster.route(`other.${host}`);
    await cluster.issued(`other.${host}`);
    assert.deepEqual([pebble.orders, cluster.record(host).Failure?.Count], [3, 1]);
    cluster.aheadMs += 60_000;
    cluster.lead();
    await cluster.issued(host, first);
    assert.notEqual(cluster.record(host).Private.Key, Key);
  });

  it('uses the DNS records to explain a failed connection, and retries when a user asks or the settings change', async () => {
    pebble.addresses.set(host, ['127.0.0.2']);
    begin();
    const { Message, Remedy } = await cluster.failure(host);
    assert.match(
      Message,
      /can't connect to shop.shoal.test on port 80; 127.0.0.2 is not the address of a node/,
    );
    assert.match(Remedy, /^point the name to a node, or forward port 80 of 127.0.0.2 to a node/);
    cluster.apply(...retryChanges(cluster.store, host));
    await cluster.failure(host);
    assert.equal(pebble.orders, 2);
    pebble.addresses.clear();
    cluster.agree({ [acmeEmailLabel]: 'ops@example.com' });
    await cluster.issued(host);
    assert.deepEqual(retryChanges(cluster.store, host), []);
  });

  it('places no order for a name without an address, stores the reason once, and orders when the name resolves', async () => {
    pebble.addresses.set(host, []);
    let lookups = 0;
    const resolver = nameResolver([pebble.dnsServer]);
    begin({
      resolver: { ...resolver, addresses: (name) => resolver.addresses(name).finally(() => lookups++) },
    });
    assert.equal((await cluster.failure(host)).Message, 'the name has no address in DNS');
    const { index } = cluster.store;
    await cluster.hurryUntil(() => lookups >= 4);
    assert.deepEqual([cluster.calls, cluster.store.index, cluster.warnings.length], [[], index, 1]);
    pebble.addresses.clear();
    await cluster.hurryUntil(() => cluster.calls.length > 0);
    await cluster.issued(host);
  });

  it('requests no validation while no node answers the challenge, and continues the same order once a node answers', async () => {
    cluster.nodeState = 'failed';
    begin();
    await cluster.hurryUntil(() => cluster.record(host).Failure);
    assert.match(cluster.record(host).Failure!.Message, /^no node serves routes/);
    assert.deepEqual(cluster.calls, []);
    cluster.nodeState = 'waiting';
    await cluster.hurryUntil(() => cluster.calls.length > 0);
    await cluster.until(() => cluster.record(host).Order?.Challenge);
    const calls = cluster.calls.length;
    const endMs = cluster.aheadMs + 60_000;
    await cluster.hurryUntil(() => cluster.aheadMs > endMs);
    assert.equal(cluster.calls.length, calls);
    cluster.nodeState = 'ready';
    await cluster.hurryUntil(() => cluster.calls.length > calls);
    await cluster.issued(host);
    assert.deepEqual([pebble.orders, cluster.count('validate')], [1, 1]);
  });

  it('records no failure while the first node’s HAProxy is still starting', async () => {
    let looks = 0;
    begin({ progress: () => ({ ready: ++looks > 3 ? [node] : [], waiting: [] }) });
    await cluster.issued(host);
    assert.deepEqual(cluster.warnings, []);
  });

  it('replaces an expired order without recording a failure', async () => {
    cluster.nodeState = 'waiting';
    begin();
    await cluster.until(() => cluster.record(host).Order?.Challenge);
    const expired = cluster.record(host).Order!.URL;
    const real = acmeAdapter({}, realClock);
    // Pebble's orders expire only after a day.
    const connect: Acme['connect'] = async (...args) => {
      const session = await real.connect(...args);
      const readOrder = async (url: string) => {
        const order = await session.readOrder(url);
        return url === expired ? { ...order!, status: 'invalid' as const } : order;
      };
      return { ...session, readOrder };
    };
    cluster.lead({ acme: { ...real, connect } });
    cluster.nodeState = 'ready';
    await cluster.issued(host);
    assert.deepEqual([pebble.orders, cluster.warnings], [2, []]);
  });

  it('continues the order when a Raft proposal reports failure but was applied', async () => {
    cluster.afterStep = () => {
      if (!cluster.record(host).Order?.URL) return;
      cluster.afterStep = () => {};
      throw new ShoalError('no-quorum', 'no quorum');
    };
    begin();
    await cluster.until(() => cluster.warnings.length);
    await cluster.hurryUntil(() => cluster.count('readOrder'));
    await cluster.issued(host);
    assert.deepEqual([pebble.orders, cluster.warnings], [1, [{ error: 'no quorum' }]]);
  });

  it("asks the user to supply a certificate for a private name instead of ordering it from Let's Encrypt", async () => {
    cluster.agree({}, { directory: defaultAcmeDirectory, ca: pebble.ca });
    cluster.route(host);
    cluster.lead({ acme: { newKey: () => assert.fail(), connect: () => assert.fail() } });
    const { Message, Remedy } = await cluster.failure(host);
    assert.match(`${Message}; ${Remedy}`, /is a private name.*--route-certificate/);
  });

  it('waits 10 s for a slow node, and then asks for the validation', async () => {
    begin({ progress: () => ({ ready: [node], waiting: [node] }) });
    await cluster.until(() => cluster.record(host).Order?.Challenge);
    await cluster.hurryUntil(() => cluster.count('validate'));
    assert.ok(cluster.aheadMs >= 5_000 && cluster.aheadMs <= 11_000, String(cluster.aheadMs));
    await cluster.issued(host);
  });

  it('sends a changed email address to the authority at once, and reports a rejected address', async () => {
    begin();
    await cluster.issued(host);
    cluster.agree({ [acmeEmailLabel]: 'ops@example.com' });
    await cluster.until(() => cluster.store.list('acmeAccount')[0]?.Email === 'ops@example.com');
    assert.deepEqual([cluster.count('register'), pebble.orders], [2, 1]);
    cluster.agree({ [acmeEmailLabel]: 'öps@example.com' });
    cluster.route(`new.${host}`);
    const { Message, Remedy } = await cluster.failure(`new.${host}`);
    assert.match(`${Message}; ${Remedy}`, /rejects the email address: .*--acme-email/);
  });

  it('orders a new certificate through a proxy when the ACME directory changes, and keeps the old certificate until the new one is issued', async () => {
    const port = Number(new URL(pebble.directory).port);
    const proxy = http.createServer().on('connect', (_request, client) => {
      const server = connect(port, '127.0.0.1').on('error', () => {});
      client.on('error', () => {}).write('HTTP/1.1 200 OK\r\n\r\n');
      client.pipe(server).pipe(client);
    });
    await once(proxy.listen(0, '127.0.0.1').unref(), 'listening');
    const HTTPS_PROXY = `http://127.0.0.1:${(proxy.address() as AddressInfo).port}`;
    begin({ acme: acmeAdapter({ HTTPS_PROXY }, realClock) });
    const first = await cluster.issued(host);
    cluster.afterStep = () => assert.ok(cluster.record(host).Issued);
    const directory = `https://acme.shoal.test:${port}/dir`;
    cluster.agree({}, { directory, ca: pebble.ca });
    assert.equal((await cluster.issued(host, first)).Directory, directory);
    proxy.close();
  });

  it('suggests --acme-ca when the directory is untrusted, and --acme-directory when its URL is wrong', async () => {
    const times = { notBeforeMs: 0, notAfterMs: Date.now() + 60_000, serial: realRandom.bytes(16) };
    const { certificatePem: ca } = await makeAuthority({ commonName: 'other', ...times });
    cluster.agree({}, { directory: pebble.directory, ca });
    cluster.route(host);
    cluster.lead();
    const { Message, Remedy } = await cluster.failure(host);
    assert.match(
      `${Message}; ${Remedy}`,
      /127.0.0.1:\d+ can't be verified: its certificate is not trusted.*--acme-ca/,
    );
    cluster.agree({}, { directory: `${pebble.directory}x`, ca: pebble.ca });
    await cluster.until(() =>
      cluster.record(host).Failure?.Message.endsWith('the URL is not an ACME directory'),
    );
    assert.match(cluster.record(host).Failure!.Remedy, /--acme-directory/);
  });

  it('makes only a few calls and log entries for 1,000 names while the authority is unreachable', async () => {
    const hosts = Array.from({ length: 1_000 }, (_, at) => `n${at}.${host}`);
    cluster.agree({}, { directory: `https://127.0.0.1:${await freePort()}/dir`, ca: pebble.ca });
    cluster.route(...hosts);
    const { index } = cluster.store;
    cluster.lead();
    for (const round of [1, 2, 3]) {
      await cluster.until(() => hosts.every((name) => cluster.record(name).Failure?.Count === round));
      assert.ok(
        cluster.calls.length <= 4 * round && cluster.store.index - index <= 6 * round,
        `round ${round}`,
      );
      assert.equal(cluster.warnings.length, round);
      cluster.aheadMs += cluster.record(hosts[0]!).Failure!.WaitMs!;
      cluster.lead();
    }
    assert.match(cluster.record(hosts[999]!).Failure!.Message, /can't be reached: connection refused$/);
  });

  it("waits as long as the authority's Retry-After says, and sanitizes the authority's message", async () => {
    const server = https.createServer(pebble.identity, (_request, response) => {
      const problem = {
        type: 'urn:ietf:params:acme:error:rateLimited',
        detail: `\x1b[2J\n${'x'.repeat(9_000)}`,
      };
      response.writeHead(429, { 'Retry-After': '7200' }).end(JSON.stringify(problem));
    });
    await once(server.listen(0, '127.0.0.1').unref(), 'listening');
    cluster.agree(
      {},
      { directory: `https://127.0.0.1:${(server.address() as AddressInfo).port}/`, ca: pebble.ca },
    );
    cluster.route(host);
    cluster.lead();
    const { Message, WaitMs } = await cluster.failure(host).finally(() => server.close());
    assert.match(Message, /is rate-limiting this cluster: \[2J x{233}\.{3}$/);
    assert.equal(WaitMs, 7_200_000);
  });

  it('refuses an issued certificate that does not match the ordered key', async () => {
    const real = acmeAdapter({}, realClock);
    const connect: Acme['connect'] = async (...args) => {
      const session = await real.connect(...args);
      return { ...session, finalize: (order, name) => session.finalize(order, name, real.newKey()) };
    };
    begin({ acme: { ...real, connect } });
    assert.match((await cluster.failure(host)).Message, /a certificate for another key or name/);
    assert.equal(cluster.record(host).Issued, undefined);
  });

  it('keeps ordering certificates for other names while the DNS lookups of many names hang', async () => {
    const hanging = [...'abcdef'].map((one) => `${one}.${host}`);
    cluster.route(...hanging);
    const addresses = (name: string) =>
      new Promise<string[]>((resolve) => name === host && resolve(['127.0.0.1']));
    begin({ resolver: { ...nameResolver([pebble.dnsServer]), addresses } });
    await cluster.hurryUntil(() => cluster.calls.length > 0);
    await cluster.issued(host);
  });

  it('finds the CAA records of a parent name', async () => {
    pebble.issuers.set('shoal.test', 'ca.example');
    assert.deepEqual(await nameResolver([pebble.dnsServer]).allowedIssuers(host), ['ca.example']);
  });

  it('replaces an account and an order that the CA has forgotten, even when the CA rejects nonces and reuses authorizations', async () => {
    cluster.nodeState = 'waiting';
    begin();
    await cluster.until(() => cluster.record(host).Order?.Challenge);
    cluster.stop();
    const [account] = cluster.store.list('acmeAccount');
    await pebble.restart({ PEBBLE_AUTHZREUSE: '100', PEBBLE_WFE_NONCEREJECT: '15' });
    cluster.nodeState = 'ready';
    cluster.lead();
    const first = await cluster.issued(host);
    assert.notEqual(cluster.store.list('acmeAccount')[0]!.Private.Key, account!.Private.Key);
    renewalIsDue();
    cluster.lead();
    await cluster.issued(host, first);
    assert.deepEqual([pebble.orders, cluster.count('validate'), cluster.warnings], [2, 1, []]);
  });
});
