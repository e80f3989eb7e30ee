/** The cluster's settings for routes, with a real daemon. No service has a route, so no authority is contacted. */
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import http from 'node:http';
import { join } from 'node:path';
import { runProgram, TestDaemon } from '../clusters/daemon.ts';

const directory = 'https://127.0.0.1:1/dir';

describe('shoal swarm: settings for routes', function () {
  this.timeout(120_000);
  let daemon: TestDaemon;
  const labels = async () =>
    JSON.parse(await daemon.out('info', '-f', '{{json .Swarm.Cluster.Spec.Labels}}'));

  before(async () => {
    daemon = await TestDaemon.start('n1');
  });
  after(() => daemon?.destroy());

  it('sets them with init, and names the authority whose terms were accepted', async () => {
    const file = join(daemon.folder, 'ca.pem');
    writeFileSync(file, '-----BEGIN PRIVATE KEY-----');
    const refused = await daemon.shoal('swarm', 'init', '--acme-ca', file);
    assert.match(refused.stderr, /--acme-ca must be certificates in PEM format, without a private key\n/);
    const flags = ['--acme-directory', directory, '--acme-agree', '--acme-email', 'ops@example.com'];
    assert.match(
      await daemon.out('swarm', 'init', ...flags),
      /accepted the terms of the certificate authority at 127.0.0.1:1/,
    );
    assert.match(
      await daemon.out('info'),
      /ACME Directory: https:\S+\n {2}ACME Terms Accepted: true\n {2}ACME Email: ops@/,
    );
  });

  it('says that another directory stops the orders, and removes the last setting', async () => {
    assert.match(
      await daemon.out('swarm', 'update', '--acme-directory', `${directory}2`),
      /Orders and renewals have stopped until you accept .* shoal swarm update --acme-agree$/,
    );
    await daemon.out('swarm', 'update', '--acme-agree=false', '--acme-directory=', '--acme-email=');
    assert.deepEqual(await labels(), {});
  });

  it('sends nothing to a daemon of 0.2.0, which would store the labels', async () => {
    const requests: string[] = [];
    const old = http.createServer((request, response) => {
      requests.push(request.url!);
      response.end(JSON.stringify({ Components: [{ Name: 'Shoal', Version: '0.2.0' }] }));
    });
    const socket = join(daemon.folder, 'old.sock');
    await once(old.listen(socket), 'listening');
    const { status, stderr } = await runProgram('shoal', [
      '-H',
      `unix://${socket}`,
      'swarm',
      'update',
      '--acme-agree',
    ]);
    old.close();
    assert.match(stderr, /routes need Shoal 0.3.0 or newer, and this daemon is Shoal 0.2.0/);
    assert.deepEqual([status, requests], [1, ['/v1.47/version']]);
  });
});
