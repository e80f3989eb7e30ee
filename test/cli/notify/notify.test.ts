/** Tests `shoal notify` with a real daemon and a webhook receiver on loopback. */
import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Notification } from '../../../proto/api/notifications.ts';
import { startReceiver } from '../../manager/notifications/examples.ts';
import { TestDaemon } from '../clusters/daemon.ts';

const secret = 'hidden7f3a9c';

describe('shoal notify', function () {
  this.timeout(120_000);
  let daemon: TestDaemon;
  let receiver: Awaited<ReturnType<typeof startReceiver>>;
  let printed = '';
  const notify = async (args: string[], input = '') => {
    const result = await daemon.shoalWith(input, 'notify', ...args);
    printed += result.stdout + result.stderr;
    return result;
  };

  before(async () => {
    receiver = await startReceiver();
    daemon = await TestDaemon.start('n1');
    await daemon.out('swarm', 'init');
  });
  after(async () => {
    receiver.close();
    await daemon?.destroy();
  });

  it('adds a webhook from standard input, and sends it a test message', async () => {
    assert.match((await notify(['test'])).stderr, /no webhook: add one with "shoal notify add URL"/);
    const added = await notify(['add', '-'], `http://ops:${secret}@${receiver.host}/${secret}\n`);
    assert.equal(added.stdout, '127.0.0.1\n', added.stderr);
    const { status, stdout } = await notify(['test', '127.0.0.1']);
    assert.deepEqual([status, stdout], [0, `127.0.0.1 (http://${receiver.host}): delivered: 200 OK\n`]);
    const { url, headers, body } = receiver.requests[0]!;
    assert.deepEqual([url, headers.authorization], [`/${secret}`, `Basic ${btoa(`ops:${secret}`)}`]);
    const { Type, Cluster, Manager, Began }: Notification = JSON.parse(body);
    assert.deepEqual([Type, Cluster.Name, Manager, Began], ['test', 'default', 'n1', []]);
  });

  it('exits with 1 when one webhook fails, and lists the last results', async () => {
    await notify(['add', '--name', 'phone', '--format', 'ntfy', `http://${receiver.host}/403${secret}`]);
    const { status, stdout } = await notify(['test']);
    assert.equal(status, 1);
    assert.match(stdout, /delivered: 200 OK\nphone .*: failed: 403 Forbidden\n$/);
    assert.ok(receiver.requests.some(({ headers }) => headers.title === 'Shoal: test'));
    assert.match(
      (await notify(['ls'])).stdout,
      /^NAME +HOST +FORMAT +LAST SUCCESS +LAST FAILURE +ERROR\n127\S+ +http:\S+ +json .* ago *\nphone +http:\S+ +ntfy .* ago +403 Forbidden\n$/,
    );
  });

  it('removes a webhook by its name only', async () => {
    assert.equal((await notify(['rm', `http://${receiver.host}/${secret}`])).status, 2);
    const { status, stdout, stderr } = await notify(['rm', 'other', 'phone']);
    assert.deepEqual([status, stdout], [1, 'phone\n']);
    assert.match(stderr, /webhook other not found/);
    assert.equal((await notify(['ls', '-q'])).stdout, '127.0.0.1\n');
  });

  it('never prints a webhook’s URL or writes the URL to disk unencrypted', async () => {
    const audit = await daemon.out('audit', '--format', 'json');
    assert.match(audit, /webhook.*phone/);
    const metrics = await (await fetch(`http://127.0.0.1:${daemon.metricsPort}/metrics`)).text();
    const files = readdirSync(daemon.dataDir, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map((entry) => readFileSync(join(entry.parentPath, entry.name), 'latin1'))
      .join();
    for (const [where, text] of Object.entries({ printed, audit, metrics, files, log: daemon.log }))
      assert.ok(!text.includes(secret), where);
  });
});
