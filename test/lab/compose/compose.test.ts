/** Tests that projects behave the same under `shoal compose up` on three hosts as under `docker compose up` on one host. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync, mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { composeProgram } from '../../cli/compose/plugin.ts';
import { shoalCompose, writeFiles } from '../../cli/compose/project-folder.ts';
import { speedLimit } from '../../speed.ts';
import { formCluster } from '../cluster.ts';
import { realImage } from '../images/real-images.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { idle, type LabProject, projects } from './projects.ts';

type Compose = (...words: string[]) => Promise<string>;
type Name = keyof typeof projects;
const names = Object.keys(projects) as Name[];

describe('lab: shoal compose compared with docker compose', () => {
  let lab: Lab;
  const withCompose = new Map<Name, unknown>();
  const withShoal = new Map<Name, Promise<unknown>>();
  const folderOf = (side: 'compose' | 'client', name = '') => join('/var/lib', lab.name, side, name);
  const flagsOf = (name: string) => projects[name as Name]?.flags ?? [];

  function docker(name: string): Compose {
    const options = {
      cwd: folderOf('compose', name),
      env: { DOCKER_HOST: `unix://${lab.host(1).dockerSocket}` },
    };
    return async (...words) => {
      const running = promisify(execFile)(composeProgram, [...flagsOf(name), ...words], options);
      running.child.stdin?.end();
      return (await running).stdout;
    };
  }

  function shoal(name: string): Compose {
    return async (...words) => {
      // Passes --no-resolve-image, because the images are in no registry.
      const all = [...flagsOf(name), ...words, ...(words[0] === 'up' ? ['--no-resolve-image'] : [])];
      const { status, stdout, stderr } = await shoalCompose(
        lab.host(1).shoalSocket,
        folderOf('client', name),
        all,
      );
      assert.equal(status, 0, `${all.join(' ')}: ${stdout}\n${stderr}`);
      return stdout;
    };
  }

  /** Returns the places from which a host's port is reachable. */
  async function exposureOf(host: LabHost, port: string): Promise<string> {
    const connects = (from: string, address: string, place: string) =>
      lab.script('exec', from, 'busybox', 'nc', '-w', '1', address, port, '-e', 'true').then(
        () => [place],
        () => [],
      );
    const places = await Promise.all([
      connects(host.name, '127.0.0.1', 'loopback'),
      connects('sw', host.address, 'lan'),
    ]);
    return places.flat().join(' ');
  }

  /** Runs `up` twice, to check which containers the second run restarts and which containers keep running. */
  async function observe(compose: Compose, { probes, ports = {} }: LabProject, hosts: readonly LabHost[]) {
    const states = async () =>
      (await compose('ps', '-a', '--format', '{{.Service}} {{.State}} {{.ExitCode}}')).split('\n').sort();
    const running = async () => (await compose('ps', '--status', 'running', '-q')).split('\n').sort();
    const up = async () => {
      await compose('up', '-d');
      await waitFor(
        'short programs to exit',
        30_000,
        async () => !(await states()).some((line) => /^(once|crash) (?!exited)/.test(line)),
      );
      return running();
    };
    assert.deepEqual(await up(), await up());
    const outputs = await Promise.all(
      probes.map(([service, script]) => compose('exec', '-T', service, 'sh', '-c', script)),
    );
    for (const [at, [, , output]] of probes.entries()) assert.match(outputs[at]!, output);
    for (const [port, places] of Object.entries(ports)) {
      assert.deepEqual(
        await Promise.all(hosts.map((host) => exposureOf(host, port))),
        hosts.map(() => places),
        `port ${port}`,
      );
    }
    return { outputs, states: await states() };
  }

  before(async function () {
    if (labMissing() || !existsSync(composeProgram)) return this.skip();
    lab = await Lab.up(3, 'shoal-compose');
    for (const image of ['postgres', 'nginx', 'redis'] as const)
      await lab.script('image', `${image}:lab`, await realImage(image));
    // The hosts share this machine's disk, but the nodes must not see the client's files.
    mkdirSync(folderOf('client'));
    for (const host of lab.hosts) await host.exec('mount', '-t', 'tmpfs', 'client', folderOf('client'));
    await Promise.all(
      names.map(async (name) => {
        for (const side of ['compose', 'client'] as const)
          writeFiles(folderOf(side, name), projects[name].files);
        withCompose.set(name, await observe(docker(name), projects[name], [lab.host(1)]));
        await docker(name)('down', '-v', '--timeout', '0');
      }),
    );
    // With the default of 60 s, the test of half-closed connections would have to wait that long.
    for (const host of lab.hosts)
      await host.exec('sysctl', 'net.netfilter.nf_conntrack_tcp_timeout_close_wait=1');
    await formCluster(lab, 1);
    // Runs the projects in parallel, because most of the time is spent waiting.
    for (const name of names) withShoal.set(name, observe(shoal(name), projects[name], lab.hosts));
    await Promise.allSettled(withShoal.values());
  });

  after(() => lab?.down());

  for (const name of names) {
    it(`shoal compose and docker compose give the project ${name} the same environment, files, names, addresses and container starts`, async () => {
      assert.deepEqual(await withShoal.get(name), withCompose.get(name));
    });
  }

  it('shows the logs of a container with a terminal, and the logs of a foreground run', async () => {
    assert.equal(await shoal('parts')('logs', 'terminal'), 'terminal-1  | one\r\nterminal-1  | two\r\n');
    assert.match(await shoal('queue')('up', 'once'), /Starting queue_once\.1 again\nonce-1 {2}\| 3\n$/);
  });

  it('`up` restarts a replica that has exited, and leaves the running replica alone', async () => {
    const compose = shoal('queue');
    const running = async () =>
      (await compose('ps', '--status', 'running', '-q', 'worker')).trim().split('\n');
    const [first, second] = await running();
    await compose('exec', '-d', '--index', '2', 'worker', 'kill', '1');
    await waitFor('the second worker to exit', 30_000, async () => (await running()).length === 1);
    assert.match(await compose('up', '-d', 'worker'), /Starting queue_worker\.2 again/);
    assert.deepEqual(await running(), [first, second]);
  });

  it('an anonymous volume keeps its data when the container is recreated, and is removed by down -v', async () => {
    const compose = shoal('queue');
    await compose('up', '--wait', '--force-recreate', 'redis');
    assert.equal(await compose('exec', 'redis', 'redis-cli', 'get', 'crash'), '2\n');
    await compose('down', '-v', '--yes');
    for (const host of lab.hosts) {
      assert.doesNotMatch(
        (await host.engine('ps')).stdout + (await host.engine('volume', 'ls')).stdout,
        /queue/,
      );
    }
  });

  it('a service without a route is reachable once it is ready, although its health check has the default interval', async () => {
    // All hosts have this machine's uptime. A server's page is the time at which it became ready.
    const now = "cut -d' ' -f1 /proc/uptime";
    const server = {
      ...idle,
      command: ['sh', '-c', `until [ -e /tmp/go ]; do sleep 0.1; done; ${now} >index.html; exec httpd -f`],
      healthcheck: { test: 'wget -q -O /dev/null 127.0.0.1' },
    };
    const servers = { one: server, two: server, three: server };
    writeFiles(folderOf('client', 'quick'), { 'compose.yaml': { services: { ...servers, client: idle } } });
    const compose = shoal('quick');
    await compose('up', '-d');
    const delays = await Promise.all(
      Object.keys(servers).map(async (name) => {
        const script = `until timeout 1 wget -qO- ${name} 2>/dev/null; do sleep 0.1; done; ${now}`;
        const [times] = await Promise.all([
          compose('exec', '-T', 'client', 'sh', '-c', script),
          compose('exec', '-T', name, 'touch', '/tmp/go'),
        ]);
        const [ready, reached] = times.split('\n').map(Number);
        return reached! - ready!;
      }),
    );
    speedLimit('the quickest server', Math.min(...delays) * 1_000, 2_000);
    speedLimit('the slowest server', Math.max(...delays) * 1_000, 10_000);
    await compose('down');
  });

  describe('a server behind nginx, whose first release could not start', () => {
    const compose = shoal('behind');
    const deploy = (program: string, version: string) => {
      const script = `echo ${version} >index.html; httpd; exec nc -ll -p 7 -e sh -c 'cat; sleep 3; echo late'`;
      const placed = { restart: 'always', deploy: { placement: { constraints: ['node.hostname==h2'] } } };
      const app = {
        ...idle,
        ...placed,
        init: false,
        stop_signal: 'SIGKILL',
        hostname: 'upstream',
        ports: ['7007:7'],
      };
      const proxy = { image: 'nginx:lab', volumes: ['./proxy.conf:/etc/nginx/conf.d/default.conf:ro'] };
      writeFiles(folderOf('client', 'behind'), {
        'proxy.conf': 'server { listen 80; location / { proxy_pass http://app; } }\n',
        'compose.yaml': {
          services: {
            app: { ...app, command: [program, '-c', script] },
            proxy,
            client: { ...idle, ...placed },
          },
        },
      });
      return compose('up', '--wait');
    };
    const inClient = (line: string) => compose('exec', '-T', 'client', 'sh', '-c', line);

    before(async () => {
      await assert.rejects(deploy('shh', 'first'), /shh/);
      await deploy('sh', 'first');
    });

    after(() => compose('down'));

    it('has one address under its host name', async () => {
      assert.equal(await inClient("nslookup -type=a upstream. | grep -c '^Address: '"), '1\n');
    });

    it('answers a half-closed connection after the hosts’ timeout, by its name and through every node', async () => {
      const ask = (target: string) => `echo early | timeout 20 busybox nc ${target}`;
      const answers = await Promise.all([
        inClient(ask('app 7')),
        ...lab.hosts.map(
          async ({ address }) => (await lab.script('exec', 'sw', 'sh', '-c', ask(`${address} 7007`))).stdout,
        ),
      ]);
      assert.deepEqual(answers, Array(4).fill('early\nlate\n'));
    });

    it('is still reached by the same nginx after its replacement', async () => {
      const proxy = await compose('ps', '-q', 'proxy');
      assert.equal(await inClient('wget -qO- proxy'), 'first\n');
      await deploy('sh', 'second');
      assert.equal(await inClient('wget -qO- proxy'), 'second\n');
      assert.equal(await compose('ps', '-q', 'proxy'), proxy);
    });
  });

  describe('a database with a slow first import, which keeps its data under its host name', () => {
    const script = [
      'mkdir -p /data/of-$$(hostname)',
      'if mkdir /data/begun; then until [ -e /tmp/go ]; do sleep 0.1; done; mkdir /data/imported; fi',
      'touch /tmp/ready; echo >>/data/starts',
      'until rm /tmp/crash 2>/dev/null; do sleep 0.1; done; exit 1',
    ].join('\n');
    const db = {
      ...idle,
      command: ['sh', '-c', script],
      restart: 'unless-stopped',
      volumes: ['data:/data'],
      healthcheck: { test: 'test -e /tmp/ready', interval: '500ms', retries: 2 },
    };
    const files = { 'compose.yaml': { services: { db, client: idle }, volumes: { data: {} } } };
    const withDocker: Compose = (...words) => docker('slow-docker')(...words);
    const compose = shoal('slow');
    const inDb = (run: Compose, line: string) => run('exec', '-T', 'db', 'sh', '-c', line);
    const health = async (run: Compose) => (await run('ps', '--format', '{{.Health}}', 'db')).trim();
    const started = (run: Compose, count: number) =>
      waitFor(
        `start ${count}`,
        90_000,
        async () =>
          (await health(run)) === 'healthy' && (await inDb(run, 'cat /data/starts')).length === count,
      );
    const data = async (run: Compose) => inDb(run, 'ls /data | sed s/$(hostname)/HOST/');
    const complete = 'begun\nimported\nof-HOST\nstarts\n';

    before(() => {
      writeFiles(folderOf('compose', 'slow-docker'), files);
      writeFiles(folderOf('client', 'slow'), files);
    });

    it('fails `up --wait` but keeps running, as under Compose, and is listed as a problem', async () => {
      for (const run of [withDocker, compose]) {
        await assert.rejects(run('up', '--wait'), /unhealthy/);
        assert.equal(await health(run), 'unhealthy');
      }
      await assert.rejects(compose('exec', 'client', 'ping', '-c', '1', 'tasks.db.'), /bad address/);
      await waitFor('the problem', 60_000, async () => {
        const { stdout } = await lab
          .host(1)
          .shoal('doctor')
          .catch((error) => error);
        return /slow_db.*0 of 1 replicas run: unhealthy container/s.test(stdout);
      });
    });

    it('completes its import, and keeps its host name after a crash, as under Compose', async () => {
      await Promise.all(
        [withDocker, compose].map(async (run) => {
          await inDb(run, 'touch /tmp/go');
          await started(run, 1);
          await run('up', '--wait');
          await run('exec', '-d', 'db', 'touch', '/tmp/crash');
          await started(run, 2);
          safety.equal(await data(run), complete);
          await run('exec', '-T', 'client', 'ping', '-c', '1', (await inDb(run, 'hostname')).trim());
        }),
      );
      await withDocker('down', '-v', '--timeout', '0');
    });

    it('keeps its host name through a move and a power cut', async () => {
      const node = (await compose('ps', '--format', '{{.Node}}', 'db')).trim();
      const target = lab.host(node === 'h2' ? 3 : 2);
      await lab.host(1).shoal('volume', 'move', 'slow_data', target.name);
      await started(compose, 3);
      await target.powerOff();
      await target.powerOn();
      await target.startShoald();
      await started(compose, 4);
      safety.equal(await data(compose), complete);
    });
  });
});
