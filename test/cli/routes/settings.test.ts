/** Tests the cluster's route settings with a real daemon. No service has a route, so no certificate authority is contacted. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { TestDaemon } from '../clusters/daemon.ts';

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

  it('applies the settings at init, and names the authority whose terms were accepted', async () => {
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

  it('warns that changing the ACME directory stops certificate orders, and can remove the last setting', async () => {
    assert.match(
      await daemon.out('swarm', 'update', '--acme-directory', `${directory}2`),
      /Orders and renewals have stopped until you accept .* shoal swarm update --acme-agree$/,
    );
    await daemon.out('swarm', 'update', '--acme-agree=false', '--acme-directory=', '--acme-email=');
    assert.deepEqual(await labels(), { 'shoal.encrypt': 'true' });
  });

  it('shows the other settings in `shoal info` too', async () => {
    await daemon.out('swarm', 'update', '--backup-keep', 'last=3', '--restart-grace', '2m');
    assert.match(
      await daemon.out('info'),
      / Settings:\n {2}shoal.backup.keep=last=3\n {2}shoal.restart-grace=2m\S*$/,
    );
  });
});
