/** Orders from a real pebble. */
import assert from 'node:assert/strict';
import { createPrivateKey, X509Certificate } from 'node:crypto';
import { OrderingCluster } from './ordering-cluster.ts';
import { Pebble } from './pebble.ts';

const host = 'shop.shoal.test';

describe('manager/certificates with pebble', function () {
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

  it('gets one certificate for each name with one account, also for a name of more than 64 characters', async () => {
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
});
