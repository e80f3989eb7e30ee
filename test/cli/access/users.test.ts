/** Tests users in a cluster of two managers, with the docker CLI and with `shoal`. */
import assert from 'node:assert/strict';
import { execFile, execFileSync, spawnSync } from 'node:child_process';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { chmodSync, existsSync, mkdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import https from 'node:https';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import type { AuditRecord } from '../../../proto/objects/access.ts';
import { createChannel } from '../../../proto/rpc/grpc.ts';
import { docker as dockerProgram } from '../../conformance/compose/clients.ts';
import { freePort, type Result, runShoal, TestDaemon, waitFor } from '../clusters/daemon.ts';

const compose = `services:
  web:
    image: nginx
    environment: {PASSWORD: swordfish}
    ports: ['80']
    volumes: ['data:/data']
    secrets: [key]
    configs: [settings]
volumes: {data: {}}
secrets: {key: {file: compose.yml}}
configs: {settings: {file: compose.yml}}
`;

const dryRun = ['swarm', 'update', '--dry-run', '--cleanup-after', '1h'];

describe('cli: users', function () {
  this.timeout(300_000);
  let m1: TestDaemon;
  let m2: TestDaemon;
  let ports: [number, number];
  const syslog = createSocket('udp4').unref();
  const logged: string[] = [];
  const path = (...names: string[]) => join(m1.folder, ...names);
  const flagsOfM2 = () => ['--host', `tcp://127.0.0.1:${ports[1]}`, '--audit-log', path('audit.log')];

  const docker = (...args: string[]) =>
    new Promise<Result>((resolve) => {
      execFile(
        dockerProgram,
        ['--config', path('docker'), ...args],
        { env: {}, cwd: path() },
        (error, stdout, stderr) => resolve({ status: error ? 1 : 0, stdout, stderr }),
      );
    });
  const deploy = (context: string, stack: string) =>
    docker('--context', context, 'stack', 'deploy', '-d', '-c', 'compose.yml', stack);
  const shoalAs = (context: string, port: number, ...args: string[]) =>
    runShoal(['-H', `tcp://127.0.0.1:${port}`, ...args], {
      env: { SHOAL_CERT_PATH: path(context) },
    });
  const output = async (running: Promise<Result>): Promise<string> => {
    const { status, stdout, stderr } = await running;
    assert.equal(status, 0, stderr);
    return stdout.trim();
  };
  /** Installs the user's credentials for both clients, as docs/access.md and the README of manager/api/access describe. */
  const install = async (context: string): Promise<void> => {
    await output(docker('context', 'import', context, `${context}.tar`));
    mkdirSync(path(context));
    execFileSync('tar', ['-xf', path(`${context}.tar`), '-C', path(context), '--strip-components=2', 'tls']);
  };
  const issue = async (context: string, ...args: string[]): Promise<string> => {
    const said = await m1.out('user', ...args, '-o', path(`${context}.tar`));
    await install(context);
    return said;
  };
  const pem = (context: string, name: string) => readFileSync(path(context, `${name}.pem`), 'utf8');
  const nodeCertificate = () => ({
    cert: readFileSync(join(m2.dataDir, 'certificates', 'swarm-node.crt')),
    key: readFileSync(join(m2.dataDir, 'certificates', 'swarm-node.key')),
  });
  const whoAmI = async (options: https.RequestOptions): Promise<string> => {
    const target = {
      host: '127.0.0.1',
      port: ports[0],
      path: '/users/me',
      ca: pem('ci', 'ca'),
      agent: false,
    };
    const [response] = await once(https.get({ ...target, ...options }), 'response');
    return `${response.statusCode} ${await text(response)}`;
  };
  const audit = async (...flags: string[]): Promise<AuditRecord[]> =>
    (await m2.out('audit', '--format', 'json', ...flags))
      .split('\n')
      .filter(Boolean)
      .map((line) => JSON.parse(line));

  before(async function () {
    if (!existsSync(dockerProgram)) this.skip();
    await once(
      syslog.on('message', (message) => logged.push(String(message))).bind(0, '127.0.0.1'),
      'listening',
    );
    ports = [await freePort(), await freePort()];
    m1 = await TestDaemon.start('m1', [
      '--host',
      `tcp://127.0.0.1:${ports[0]}`,
      '--audit-log',
      `syslog+udp://127.0.0.1:${syslog.address().port}`,
    ]);
    m2 = await TestDaemon.start('m2', flagsOfM2());
    await m1.out('swarm', 'init');
    await m2.out(
      'swarm',
      'join',
      '--token',
      await m1.out('swarm', 'join-token', '-q', 'manager'),
      m1.address,
    );
    // A join returns once the agent has a session. The manager receives the state, and the agent opens its streams, only
    // afterwards.
    await waitFor('m2 to reach both agents', 60_000, async () => (await m2.shoal(...dryRun)).status === 0);
    writeFileSync(path('compose.yml'), compose);
    await m1.out('stack', 'deploy', '-d', '-c', path('compose.yml'), 'bank');
    await issue('ci', 'create', 'ci', '--role', 'deploy', '--stack', 'shop');
  });
  after(async () => {
    syslog.close();
    await m2?.destroy();
    await m1?.destroy();
  });

  it('the client names the setting "host" when nothing listens on the TCP port', async () => {
    const { stderr } = await shoalAs('ci', await freePort(), 'node', 'ls');
    assert.match(stderr, /listens on TCP only with the setting "host"/);
  });

  it('swarm join-token fails for a user who is not an admin', async () => {
    const { status, stdout, stderr } = await shoalAs('ci', ports[0], 'swarm', 'join-token', 'manager');
    assert.deepEqual([status, stdout], [1, '']);
    assert.match(stderr, /join tokens need the role admin/);
  });

  it("a user can't publish the API port of another manager", async () => {
    const create = [
      'service',
      'create',
      '-d',
      '--no-resolve-image',
      '-l',
      'com.docker.stack.namespace=shop',
      '--name',
      'shop_port',
    ];
    const { stderr } = await shoalAs('ci', ports[0], ...create, '-p', `${ports[1]}:80`, 'nginx');
    assert.match(stderr, /reserved for the hosts.*--grant-add host-network/);
  });

  it('a cleanup dry run that is sent to a follower queries all nodes, and is allowed only for admins', async () => {
    const planned = await m2.out(...dryRun);
    assert.match(planned, /^m1:\n {2}nothing would be removed\nm2:\n {2}nothing would be removed\nDry run/);
    assert.match(
      (await shoalAs('ci', ports[0], 'swarm', 'update', '--dry-run')).stderr,
      /needs the role admin/,
    );
  });

  it('the docker CLI can deploy the user’s own stack, but no other stack', async () => {
    assert.equal(statSync(path('ci.tar')).mode & 0o777, 0o600);
    assert.match(await output(deploy('ci', 'shop')), /Creating service shop_web/);
    assert.match(await output(deploy('ci', 'shop')), /Updating service shop_web/);
    assert.equal(
      await output(docker('--context', 'ci', 'service', 'ls', '--format', '{{.Name}}')),
      'shop_web',
    );
    for (const stack of ['bank', 'other']) {
      const { status, stderr } = await deploy('ci', stack);
      assert.equal(status, 1);
      assert.match(
        stderr,
        new RegExp(`user ci has no access to .*, only to stack shop.* --stack-add ${stack}`),
      );
    }
    assert.match((await docker('--context', 'ci', 'ps')).stderr, /container engine; user ci has no grant/);
    await output(shoalAs('ci', ports[1], 'stack', 'deploy', '-d', '-c', path('compose.yml'), 'shop'));
  });

  it('the audit log records changes and refusals in the cluster, in a file and in syslog', async () => {
    const shown = await m2.out('audit', '--since', '1h');
    assert.match(
      shown,
      new RegExp(`done +uid ${process.getuid!()} on m1: POST /users/create\n +create user ci`),
    );
    assert.match(shown, /done +ci from 127.0.0.1 on m1: POST \/services\/create\n +create service shop_web/);
    // A refusal is stored after its response was sent.
    const lastRefusal = ['audit', '--result', 'refused', '-n', '1', '--format', '{{.User}} {{.Request}}'];
    await waitFor(
      'the last refusal',
      30_000,
      async () => (await m2.out(...lastRefusal)) === 'ci GET /containers/json',
    );
    const written = readFileSync(path('audit.log'), 'utf8');
    assert.match(written, /POST \/swarm\/join.*\n.*"User":"ci".*PUT \/stacks\/shop/);
    await waitFor('a refusal in syslog', 30_000, async () =>
      logged.some((line) => /shoal-audit.*"refused"/.test(line)),
    );
    assert.doesNotMatch(shown + written + logged.join(), /swordfish|SWMTKN/);
  });

  it("the audit log records a local client's own uid", async function () {
    if (process.getuid!() !== 0) this.skip();
    chmodSync(m1.folder, 0o711);
    chmodSync(m1.socket, 0o666);
    spawnSync('curl', ['-q', '--unix-socket', 'shoal.sock', '-X', 'DELETE', 'http://localhost/stacks/bank'], {
      uid: 4321,
      // Other users may have no access to the parent directories.
      cwd: m1.folder,
      env: { PATH: '/usr/bin' },
    });
    assert.deepEqual(
      (await audit('--user', 'uid 4321')).map(({ Request }) => Request),
      ['DELETE /stacks/bank'],
    );
  });

  it('the API refuses node certificates, and the cluster port refuses user certificates', async () => {
    assert.match(await whoAmI(nodeCertificate()), /^401 .*the certificate of a node/);
    const identity = {
      certificatePem: pem('ci', 'cert'),
      keyPem: pem('ci', 'key'),
      rootsPem: pem('ci', 'ca'),
    };
    const channel = createChannel(m1.address, {
      identity,
      roots: identity.rootsPem,
      serverName: 'swarm-manager',
    });
    try {
      await assert.rejects(channel.call('CA', 'GetUnlockKey', {}), { code: 'permission-denied' });
      await assert.rejects(channel.call('Dispatcher', 'Heartbeat', {}), { code: 'permission-denied' });
    } finally {
      channel.close();
    }
    assert.match(await whoAmI({}), /^401 .*needs the client certificate of a user/);
  });

  it('a user’s certificate can be exported for browsers, and the API is served under the name of a new endpoint', async () => {
    const said = await issue(
      'oncall',
      'create',
      'oncall',
      '--role',
      'view',
      '--browser',
      path('oncall.p12'),
      '--endpoint',
      'cluster.example:2376',
    );
    const passphrase = /password is (\w+)/.exec(said)![1]!;
    assert.match(
      await whoAmI({ pfx: readFileSync(path('oncall.p12')), passphrase, servername: 'cluster.example' }),
      /^200 .*"Role":"view"/,
    );
  });

  it('user commands refuse invalid arguments, and leave no file behind', async () => {
    const rows: [string, RegExp][] = [
      [`create ci --role view -o ${path('x')}`, /already exists.*shoal user renew ci/],
      [`create x --role admin --stack shop -o ${path('x')}`, /an admin can't be limited/],
      [
        `create x --role deploy --grant root -o ${path('x')}`,
        /no grant "root"; valid grants are bind-mounts/,
      ],
      [`renew ci -o ${path('ci.tar')}`, /already exists/],
      ['update ci --stack-rm shop', /would have access to all/],
    ];
    for (const [line, error] of rows)
      assert.match((await m1.shoal('user', ...line.split(' '))).stderr, error);
    assert.equal(existsSync(path('x')), false);
  });

  it('a user with a pattern can deploy new stacks that match it', async () => {
    await issue('previews', 'create', 'previews', '--role', 'deploy', '--stack', 'shop-pr-*');
    await output(deploy('previews', 'shop-pr-1'));
    const listed = docker('--context', 'previews', 'stack', 'ls', '--format', '{{.Name}}');
    assert.equal(await output(listed), 'shop-pr-1');
    assert.match((await deploy('previews', 'shop')).stderr, /only to stack shop-pr-\*/);
    await output(docker('--context', 'previews', 'stack', 'rm', 'shop-pr-1'));
    await m1.out('user', 'rm', 'previews');
  });

  it('a change of rights or the removal of a user takes effect at once on every manager', async () => {
    await m1.out('user', 'update', 'oncall', '--role', 'admin');
    await output(shoalAs('oncall', ports[1], 'user', 'renew', 'oncall', '-o', path('renewed.tar')));
    await install('renewed');
    assert.match((await shoalAs('oncall', ports[0], 'node', 'ls')).stderr, /has a newer certificate/);
    await output(shoalAs('renewed', ports[0], 'node', 'ls'));
    await m1.out('user', 'rm', 'oncall');
    assert.match((await shoalAs('renewed', ports[1], 'node', 'ls')).stderr, /the user was removed/);
  });

  it('a root rotation keeps the users, and advises renewing their certificates', async () => {
    await m1.out('swarm', 'ca', '--rotate', '--detach');
    await waitFor(
      'the new root',
      90_000,
      async () => (await m1.out('swarm', 'ca')) !== pem('ci', 'ca').trim(),
    );
    await output(docker('--context', 'ci', 'service', 'ls'));
    await output(shoalAs('ci', ports[1], 'service', 'ls'));
    assert.match(await m1.out('user', 'ls'), /ci +deploy +shop .*Former root: renew/);
    await issue('next', 'renew', 'ci');
    assert.match((await docker('--context', 'ci', 'service', 'ls')).stderr, /has a newer certificate/);
    await output(docker('--context', 'next', 'stack', 'services', 'shop'));
  });

  it('clients trusted through --tlscacert get full access while users keep their own rights, also after a restart', async () => {
    const [cert, key] = [path('own.pem'), path('own.key')];
    const subject = ['-subj', '/CN=operator', '-addext', 'subjectAltName=IP:127.0.0.1'];
    execFileSync(
      'openssl',
      ['req', '-x509', '-newkey', 'rsa:2048', '-nodes', ...subject, '-out', cert, '-keyout', key],
      { stdio: 'ignore' },
    );
    const before = await audit('--user', 'ci', '--result', 'done');
    await m2.end();
    await m2.run([...flagsOfM2(), '--tlscacert', cert, '--tlscert', cert, '--tlskey', key]);
    for (const manager of [m1, m2])
      await waitFor('a leader', 60_000, async () => (await manager.shoal('user', 'ls')).status === 0);
    assert.deepEqual(await audit('--user', 'ci', '--result', 'done'), before);
    const own = { port: ports[1], ca: readFileSync(cert) };
    assert.match(
      await whoAmI({ ...own, cert: own.ca, key: readFileSync(key) }),
      /"certificate operator","Role":"admin"/,
    );
    await assert.rejects(whoAmI({ ...own, ...nodeCertificate() }));
    await m2.out('user', 'create', 'reader', '--role', 'view', '-o', path('reader.tar'));
    await install('reader');
    assert.match(
      await output(docker('--context', 'reader', 'service', 'inspect', 'shop_web')),
      /PASSWORD=\(hidden\)/,
    );
    assert.match(
      (await docker('--context', 'reader', 'service', 'rm', 'shop_web')).stderr,
      /has the role view/,
    );
  });

  it('gets a note for a private endpoint that the command did not choose', async () => {
    const notesOf = async (file: string, ...words: string[]) =>
      (await m1.shoal('user', ...words, '-o', path(file))).stderr;
    assert.equal(await notesOf('far1', 'create', 'far', '--role', 'view', '--endpoint', '10.0.0.1:2376'), '');
    assert.match(await notesOf('far2', 'renew', 'far'), /private address.*"shoal user renew far --endpoint/);
    await notesOf('far3', 'renew', 'far', '--endpoint', '203.0.113.1:2376');
    assert.equal(await notesOf('far4', 'renew', 'far'), '');
  });
});
