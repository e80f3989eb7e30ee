/** Tests DNS-01 with the example hook as a real container, knot as the name server, and Chromium as the client. */
import assert from 'node:assert/strict';
import { createHash, X509Certificate } from 'node:crypto';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { browserMissing } from '../../cli/dashboard/browser.ts';
import { knotd, updateKey, writeKnotConfig } from '../../manager/certificates/knot.ts';
import { type Lab, type LabHost, repositoryRoot, waitFor } from '../lab.ts';
import { create, webServer } from '../requests.ts';
import { safety } from '../safety.ts';
import type { Pebble } from './pebble.ts';
import { boundMs, curl, labFile, onEachHost, startLabPebble } from './routes-lab.ts';

/** A second address of the switch. The lab's resolver doesn't know the zone, like a resolver that hides the public one. */
const nameServer = '10.77.0.2';
const acmeSh = join(repositoryRoot, 'deploy/engine/acme.sh-forky');
const hosts = ['one.apps.example.com', 'two.apps.example.com', 'nas.example.com'];

/** The example's Dockerfile needs a registry, so this image has its files on top of busybox. */
async function pushHookImage(host: LabHost): Promise<void> {
  const programs = '/usr/bin/knsupdate $(ldd /usr/bin/knsupdate | grep -o "/[^ ]*")';
  const script = [
    'container=$(docker create busybox:lab sh); root=$(mktemp -d); chmod 755 "$root"',
    'docker export "$container" | tar -x -C "$root"; docker rm "$container"',
    `tar -ch ${programs} -C "$0" usr/share/acme.sh -C "$1" hook.sh | tar -x -C "$root"`,
    `tar -c -C "$root" . | docker import -c 'USER 65534' -c 'ENTRYPOINT ["sh", "/hook.sh"]' - dns-hook; rm -r "$root"`,
  ];
  await host.exec('sh', '-ec', script.join('\n'), acmeSh, join(repositoryRoot, 'deploy/examples/dns-hook'));
  const shoal = [
    process.execPath,
    join(repositoryRoot, 'dist/cli/shoal.js'),
    '-H',
    `unix://${host.shoalSocket}`,
  ];
  await host.exec(...shoal, 'image', 'push', 'dns-hook');
}

export function dnsHookTests(labOf: () => Lab): void {
  let lab: Lab;
  let h1: LabHost;
  let pebble: Pebble;
  const onSwitch = (...command: string[]) => lab.script('exec', 'sw', ...command);
  const secretWith = (key: string) => `PROVIDER=knot\nKNOT_SERVER=${nameServer}\nKNOT_KEY=${key}\n`;
  const get = (host: LabHost, name: string, ...flags: string[]) =>
    curl(lab, host, '--cacert', pebble.rootFile, ...flags, `https://${name}/`);

  before(async function () {
    if (!existsSync(knotd) || !existsSync(acmeSh) || browserMissing()) return this.skip();
    lab = labOf();
    h1 = lab.host(1);
    const records = ['@ NS ns1', `ns1 A ${nameServer}`, `shop A ${h1.address}`];
    const config = writeKnotConfig(labFile(lab, 'knot'), `${nameServer}@53`, 'example.com', records);
    await onSwitch('ip', 'address', 'add', `${nameServer}/32`, 'dev', 'br0');
    await onSwitch('sh', '-c', `${knotd} -c "$0" </dev/null >"$0.log" 2>&1 &`, config);
    [pebble] = await Promise.all([startLabPebble(lab, { port: 14_002, nameServer }), pushHookImage(h1)]);
    await lab.setName('nas.example.com', h1.address);
  });

  it('shows the output of a hook whose key is wrong, without the key', async () => {
    await h1.shoalWithInput(secretWith('hmac-sha256:hook d3Jvbmcga2V5'), 'secret', 'create', 'dns', '-');
    const hook = [
      '--acme-dns-image',
      'dns-hook',
      '--acme-dns-secret',
      'dns',
      '--acme-dns-resolver',
      nameServer,
    ];
    await h1.shoal('swarm', 'update', '--acme-agree', ...pebble.flags, ...hook);
    await create(
      h1,
      'apps',
      '--route',
      '*.apps.example.com=80',
      '--stop-signal',
      'KILL',
      ...webServer('apps'),
    );
    await waitFor("the hook's output", boundMs, async () => {
      const { stdout, stderr } = await h1.shoal('route', 'ls');
      assert.match(stdout + stderr, /exited with code 1; the hook's last output: .*Error updating domain/);
      safety.doesNotMatch(stdout + stderr, /d3Jvbmcga2V5/);
      return true;
    });
  });

  it('gets certificates for a wildcard and for a name with a private address, and leaves no record and no job', async () => {
    await h1.shoalWithInput(secretWith(updateKey), 'secret', 'update', 'dns', '-');
    await h1.shoal('service', 'update', '-d', '--route-add', 'nas.example.com=80', 'apps');
    // Each order waits 30 s for distant name servers.
    await waitFor('the first certificate', 2 * boundMs, () => get(h1, hosts[0]!));
    for (const name of hosts)
      await onEachHost(lab, name, async (host) => (await get(host, name)) === 'apps\n');
    await waitFor('the removal of the records and jobs', boundMs, async () => {
      const names = ['apps', 'nas'].flatMap((name) => [`_acme-challenge.${name}.example.com`, 'TXT']);
      assert.equal((await onSwitch('kdig', '+short', `@${nameServer}`, ...names)).stdout.trim(), '');
      assert.doesNotMatch((await h1.shoal('service', 'ls')).stdout, /dns-hook/);
      return true;
    });
    assert.doesNotMatch(
      (await onSwitch('cat', labFile(lab, 'pebble14002/log'))).stdout,
      /HTTP: http:\/\/nas/,
    );
  });

  it('Chromium opens two names under the wildcard', async () => {
    // Chromium takes no file with roots. It accepts only this key, whose certificate curl has just verified for both names.
    const certificates = await get(h1, hosts[0]!, '-o', '/dev/null', '-w', '%{certs}');
    const leaf = new X509Certificate(certificates.slice(certificates.indexOf('-----BEGIN')));
    assert.equal(leaf.subjectAltName, 'DNS:*.apps.example.com');
    const key = createHash('sha256')
      .update(leaf.publicKey.export({ type: 'spki', format: 'der' }))
      .digest('base64');
    for (const name of hosts.slice(0, 2)) {
      const { stdout } = await onSwitch(
        ...[
          'chromium',
          '--headless',
          '--no-sandbox',
          '--no-proxy-server',
          `--user-data-dir=${labFile(lab, name)}`,
        ],
        `--host-resolver-rules=MAP *.apps.example.com ${h1.address}, MAP * ~NOTFOUND`,
        ...[`--ignore-certificate-errors-spki-list=${key}`, '--dump-dom', `https://${name}/`],
      );
      assert.match(stdout, /<body>apps\n/);
    }
  });

  it('the hook, its secret and its image can be removed', async () => {
    await h1.shoal('service', 'rm', 'apps');
    await h1.shoal('swarm', 'update', '--acme-dns-image', '');
    await waitFor('the removal of the secret', boundMs, () => h1.shoal('secret', 'rm', 'dns'));
    await waitFor('the removal of the image', boundMs, () => h1.shoal('image', 'rm', 'dns-hook'));
  });
}
