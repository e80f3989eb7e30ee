/** Tests that a port stays private when the docker CLI and `shoal` update the same stack. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { docker as dockerProgram } from '../../conformance/compose/clients.ts';
import { TestDaemon } from './daemon.ts';

describe('a port on 127.0.0.1', function () {
  this.timeout(120_000);
  let daemon: TestDaemon;

  function deployWords(port: string, more = ''): string[] {
    const file = join(daemon.folder, 'stack.yml');
    writeFileSync(file, `services: {db: {image: "busybox:lab", ports: ["${port}"], ${more}}}`);
    return ['stack', 'deploy', '-d', '--resolve-image', 'never', '-c', file, 'shop'];
  }

  function docker(...words: string[]) {
    const args = ['--config', join(daemon.folder, 'docker'), '-H', `unix://${daemon.socket}`, ...words];
    return promisify(execFile)(dockerProgram, args, { env: {} });
  }

  const ports = () => daemon.out('service', 'ls', '--format', '{{.Ports}}');
  const update = (...flags: string[]) => daemon.out('service', 'update', '-d', ...flags, 'shop_db');

  before(async function () {
    if (!existsSync(dockerProgram)) this.skip();
    daemon = await TestDaemon.start('private');
    await daemon.out('swarm', 'init');
  });

  after(() => daemon?.destroy());
  beforeEach(() => daemon.out(...deployWords('127.0.0.1:5432:5432')));
  afterEach(() => daemon.out('service', 'rm', 'shop_db'));

  it('stays private after `docker stack deploy` of the same file, and of one with another number', async () => {
    const { stderr } = await docker(...deployWords('127.0.0.1:5432:5432'));
    assert.equal(await ports(), '127.0.0.1:5432->5432/tcp');
    assert.match(stderr, /keeps its address.*shoal\.publish-addresses=0\.0\.0\.0:5432:5432\/tcp/);
    await docker(...deployWords('127.0.0.1:15432:5432'));
    assert.equal(await ports(), '127.0.0.1:15432->5432/tcp');
  });

  it('becomes public when its label names 0.0.0.0, with either client', async () => {
    const label = 'deploy: {labels: {shoal.publish-addresses: "0.0.0.0:5432:5432"}}';
    await docker(...deployWords('5432:5432', label));
    assert.equal(await ports(), '*:5432->5432/tcp');
    await update('--publish-add', '127.0.0.1:5432:5432');
    await daemon.out(...deployWords('5432:5432', label));
    assert.equal(await ports(), '*:5432->5432/tcp');
  });

  it('becomes public with --publish-add 0.0.0.0, and then stays public', async () => {
    await update('--publish-add', '0.0.0.0:5432:5432');
    await docker(...deployWords('5432:5432'));
    assert.equal(await ports(), '*:5432->5432/tcp');
  });

  it('stays private when --publish-rm and --publish-add change its number', async () => {
    await update('--publish-rm', '5432', '--publish-add', '5441:5432');
    assert.equal(await ports(), '127.0.0.1:5441->5432/tcp');
    await update('--publish-rm', '5432', '--publish-add', '0.0.0.0:5442:5432');
    assert.equal(await ports(), '*:5442->5432/tcp');
  });

  it('is like the protection of a route, which `docker stack deploy` keeps until the route is called public', async () => {
    const deploy = (routes: string) =>
      docker(...deployWords('127.0.0.1:5432:5432', `deploy: {labels: {shoal.route: "${routes}"}}`));
    const routes = () =>
      daemon.out('service', 'inspect', '--format', '{{index .Spec.Labels "shoal.route"}}', 'shop_db');
    await deploy('a.test=80');
    await update('--route-add', 'a.test/admin=80 allow=192.0.2.1/32');
    for (const inFile of ['a.test=80', 'a.test=80,a.test/admin=80']) {
      assert.match((await deploy(inFile)).stderr, /route a\.test\/admin keeps its protection.*option public/);
      assert.equal(await routes(), 'a.test=80,a.test/admin=80 allow=192.0.2.1/32');
    }
    await deploy('a.test=80,a.test/admin=80 public');
    assert.equal(await routes(), 'a.test=80,a.test/admin=80 public');
  });

  it('follows the file that `shoal` deploys, as under Compose', async () => {
    await daemon.out(...deployWords('5432:5432'));
    assert.equal(await ports(), '*:5432->5432/tcp');
  });

  it('stays private after a deploy by `shoal` if a flag has given it the address', async () => {
    await daemon.out(...deployWords('8080:80'));
    await update('--publish-add', '127.0.0.1:8080:80');
    await daemon.out(...deployWords('8080:80', 'environment: {RELEASE: "2"}'));
    assert.equal(await ports(), '127.0.0.1:8080->80/tcp');
  });
});
