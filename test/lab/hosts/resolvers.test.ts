/** Tests name resolution on hosts that have their own resolver, search domain and settings. */
import assert from 'node:assert/strict';
import { formCluster, tasksOf } from '../cluster.ts';
import { realImage } from '../images/real-images.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, idle, runInContainer, waitForRunning, webServer } from '../requests.ts';

describe('lab: name resolution on ordinary hosts', () => {
  let lab: Lab;
  let first: LabHost;
  let second: LabHost;
  const on = (host: LabHost) => ['--constraint', `node.hostname==${host.name}`, '--stop-grace-period', '1s'];
  const both = ['--network', 'front', '--network', 'back'];
  const serve = 'exec httpd -f -h /var/www';

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-resolvers');
    [first, second] = [lab.host(1), lab.host(2)];
    await Promise.all([
      formCluster(lab, 1),
      lab.script('image', 'musl-client:lab', await realImage('musl-client')),
    ]);
    await lab.setName('wiki.lab.test', '192.0.2.80');
    await first.shoal('network', 'create', '-d', 'overlay', '--attachable', 'front');
    await first.shoal('network', 'create', '-d', 'overlay', '--attachable', '--internal', 'back');
    await create(first, 'db', '--network', 'back', ...on(second), ...webServer('rows'));
    await create(first, 'cache', '--network', 'front', ...on(second), ...webServer('keys'));
    await Promise.all(['db', 'cache'].map((name) => waitForRunning(first, name, 1)));
  });

  after(async () => {
    await lab?.down();
  });

  async function inTask(service: string, ...command: string[]): Promise<string> {
    await waitForRunning(first, service, 1);
    return (await first.shoal('task', 'exec', `${service}.1`, ...command)).stdout.trim();
  }

  /** Starts a resolver on the switch that only knows `name`. */
  async function startResolver(address: string, name: string, answer: string): Promise<void> {
    await lab.script('exec', 'sw', 'ip', 'address', 'add', `${address}/24`, 'dev', 'br0');
    const flags = [
      '--conf-file=/dev/null',
      '--no-resolv',
      '--no-hosts',
      '--bind-interfaces',
      '--pid-file',
      '--user=root',
    ];
    const names = ['--address=/#/', `--host-record=${name},${answer}`];
    await lab.script('exec', 'sw', 'dnsmasq', ...flags, ...names, `--listen-address=${address}`);
  }

  for (const [what, flags] of [
    [
      'a published port and a health check',
      ['-p', '8090:80', '--health-cmd', 'wget -qO- 127.0.0.1', '--health-interval', '1s'],
    ],
    ['neither', []],
  ] as const) {
    it(`a task with ${what} can resolve external names and names on both of its networks as soon as it starts`, async () => {
      const name = `app${flags.length}`;
      const once = `{ wget -qO- db && wget -qO- cache && nslookup -type=a wiki.lab.test; } >/var/www/index.html && ${serve}`;
      await create(
        first,
        name,
        ...both,
        ...flags,
        '--restart-condition',
        'none',
        ...on(first),
        'busybox:lab',
        'sh',
        '-c',
        once,
      );
      assert.match(await inTask(name, 'cat', '/var/www/index.html'), /^rows\nkeys\n.*192\.0\.2\.80/s);
    });
  }

  it('a task’s DNS queries bypass the engine’s resolver until the task joins one of the engine’s own networks', async () => {
    await create(first, 'proxy', ...both, ...on(first), ...idle);
    const [task] = await waitForRunning(first, 'proxy', 1);
    const { ContainerID, PID } = task!.Status.ContainerStatus!;
    // The container's conntrack table shows which address answered a query to 127.0.0.11.
    await waitFor('a direct query', 30_000, async () => {
      assert.equal(await inTask('proxy', 'wget', '-qO-', 'db'), 'rows');
      const { stdout } = await first.exec(
        'nsenter',
        `--net=/proc/${PID}/ns/net`,
        'conntrack',
        '-L',
        '-p',
        'udp',
      );
      return /dst=127\.0\.0\.11 .* src=10\./.test(stdout);
    });
    await first.engine('network', 'create', 'local');
    await first.engine('run', '-d', '--name', 'neighbour', '--network', 'local', ...webServer('near'));
    await first.engine('network', 'connect', 'local', ContainerID);
    await waitFor(
      'its name',
      30_000,
      async () => (await inTask('proxy', 'wget', '-qO-', 'neighbour')) === 'near',
    );
    assert.equal(await inTask('proxy', 'wget', '-qO-', 'db'), 'rows');
  });

  it('a standalone container resolves names on both networks immediately, and uses its own DNS server', async () => {
    await startResolver('10.77.0.3', 'own.corp', '192.0.2.81');
    const script = 'wget -qO- db && wget -qO- cache && nslookup -type=a own.corp';
    const { stdout } = await first.docker(
      'run',
      '--rm',
      ...both,
      '--dns',
      '10.77.0.3',
      'busybox:lab',
      'sh',
      '-c',
      script,
    );
    assert.match(stdout, /^rows\nkeys\n.*192\.0\.2\.81/s);
  });

  for (const mode of ['vip', 'dnsrr']) {
    it(`a health check that uses the name of its own service passes (${mode})`, async () => {
      const name = `api-${mode}`;
      const check = ['--health-cmd', `wget -qO- ${name}`, '--health-interval', '1s', '--endpoint-mode', mode];
      await create(first, name, '--network', 'front', ...check, ...on(first), ...webServer('fine'));
      assert.equal(await inTask(name, 'wget', '-qO-', name), 'fine');
      assert.equal((await tasksOf(first, name)).length, 1);
    });
  }

  it('a task with the option ndots resolves services and external names, and has its DNS settings in resolv.conf', async () => {
    const dns = ['--dns-search', 'lab.test', '--dns-option', 'ndots:2'];
    await create(first, 'dotted', ...both, ...dns, ...on(first), ...idle);
    assert.equal(await inTask('dotted', 'wget', '-qO-', 'db'), 'rows');
    assert.match(await inTask('dotted', 'nslookup', '-type=a', 'wiki'), /192\.0\.2\.80/);
    const file = await inTask('dotted', 'cat', '/etc/resolv.conf');
    assert.equal(file, 'nameserver 127.0.0.11\nsearch lab.test\noptions ndots:2');
  });

  it('a musl program gets the addresses of all 16 tasks, although musl does not retry a query over TCP', async () => {
    const name = 'shop_worker-queue';
    await create(first, name, '--network', 'front', '--endpoint-mode', 'dnsrr', '--replicas', '16', ...idle);
    await create(first, 'musl', '--network', 'front', ...on(first), 'musl-client:lab', ...idle.slice(1));
    await waitForRunning(first, name, 16);
    await waitFor(
      '16 addresses',
      30_000,
      async () => (await inTask('musl', 'resolve', name)).split(/\s+/).length === 16,
    );
    await first.shoal('service', 'rm', name);
  });

  it('tasks use the DNS servers from the engine’s configuration, and resolve services despite the host’s ndots', async () => {
    await startResolver('10.77.0.2', 'git.corp', '192.0.2.82');
    await second.exec('sh', '-c', `echo '{ "dns": ["10.77.0.2"] }' >/etc/docker/daemon.json`);
    await second.killShoald('SIGTERM');
    await lab.script('stop', second.name);
    await second.powerOn();
    await second.exec('sh', '-c', 'echo options ndots:3 >>/etc/resolv.conf');
    await second.startShoald();
    const { stdout } = await second.engine('run', '--rm', 'busybox:lab', 'nslookup', '-type=a', 'git.corp');
    assert.match(stdout, /192\.0\.2\.82/, 'a plain container');
    await create(first, 'client', '--network', 'front', ...on(second), ...idle);
    const [task] = await waitForRunning(first, 'client', 1);
    const run = (...command: string[]) =>
      runInContainer(second, task!.Status.ContainerStatus!.ContainerID, ...command);
    assert.match(await run('nslookup', '-type=a', 'git.corp'), /192\.0\.2\.82/);
    assert.match(await run('cat', '/etc/resolv.conf'), /^options ndots:3$/m);
    assert.equal(await run('wget', '-qO-', 'api-vip'), 'fine\n');
  });
});
