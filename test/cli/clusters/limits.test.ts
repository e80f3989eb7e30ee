/** Tests that overly large numbers are refused with a message that says what to do. */
import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { TestDaemon } from './daemon.ts';

describe('cli: large numbers', function () {
  this.timeout(120_000);
  let daemon: TestDaemon;

  before(async () => {
    daemon = await TestDaemon.start('n1');
    await daemon.out('swarm', 'init');
    await daemon.out('swarm', 'update', '--max-replicas', '50');
    await daemon.out('service', 'create', '-d', '--name', 'web', 'nginx');
  });
  after(() => daemon?.destroy());

  const aboveLimit = (what: string): RegExp =>
    new RegExp(`service \\S+ asks for ${what}, and the cluster allows 50 .*swarm update --max-replicas`);
  const rows: [command: string, error: RegExp][] = [
    ['service scale web=1000000000', aboveLimit('1000000000 replicas')],
    ['service scale web=99999999999999999999999', aboveLimit('1e\\+23 replicas')],
    ['service update --replicas 51 web', aboveLimit('51 replicas')],
    ['service create --replicas 51 nginx', aboveLimit('51 replicas')],
    ['service create --mode replicated-job --replicas 60 nginx', aboveLimit('a MaxConcurrent of 60')],
    ['service create --autoscale-max 60 nginx', aboveLimit('a shoal.autoscale.max of 60')],
    ['service create --publish 1-65535:1-65535 nginx', /65535 ports; a service can have at most 20000/],
    ['service create --publish 1-5000 nginx', /5000 ports are published without a number/],
    ['service create --restart-delay 99999999h nginx', /--restart-delay: "99999999h" is too large/],
    ['swarm update --limit mount=2000', /"mount=2000" names no limit: choose one of preferences, mounts, /],
    ['swarm update --limit mount=', /"mount=" names no limit/],
    ['swarm update --limit mounts', /"mounts" needs a whole number from 1000 /],
    ['swarm update --limit mounts=10', /"mounts=10" needs a whole number from 1000 /],
    ['swarm update --limit passwords=20000', /needs a whole number from 1600 to 10000/],
    ['swarm update --dispatcher-heartbeat 1ns', /HeartbeatPeriod must be at least 10ms/],
    ['network create -d overlay --subnet 128.0.0.0/1 big', /128\.0\.0\.0\/1 is too large/],
  ];
  for (const [command, error] of rows) {
    it(command, async () => {
      const { status, stderr } = await daemon.shoal(...command.split(' '));
      assert.notEqual(status, 0);
      assert.match(stderr, error);
    });
  }

  it('that exceed a limit are reported with their line in the compose file, by a deploy and by its plan', async () => {
    const file = join(daemon.folder, 'shop.yml');
    writeFileSync(file, 'services:\n  web:\n    image: nginx\n    deploy: {replicas: 1000000000}\n');
    for (const verb of ['deploy', 'plan']) {
      const { status, stderr } = await daemon.shoal('stack', verb, '-c', file, 'shop');
      assert.equal(status, 1);
      assert.match(stderr, /shop\.yml:2: services\.web: service shop_web asks for 1000000000 replicas/);
    }
  });

  it('give an admin a warning, or name the command that raises their limit', async () => {
    const file = join(daemon.folder, 'large.yml');
    const deploy = (verb: string, count: number) => {
      const preferences = Array.from({ length: count }, (_, at) => ({ spread: `node.labels.a${at}` }));
      writeFileSync(
        file,
        JSON.stringify({ services: { web: { image: 'nginx', deploy: { placement: { preferences } } } } }),
      );
      return daemon.shoal('stack', ...verb.split(' '), '-c', file, 'large');
    };
    const warned = await deploy('deploy --detach', 101);
    assert.equal(warned.status, 0, warned.stderr);
    assert.match(
      warned.stderr,
      /service large_web: Spec.TaskTemplate.Placement.Preferences has 101 entries, which is accepted, but only admins may exceed the limit of 100/,
    );
    assert.match(
      (await deploy('plan', 401)).stderr,
      /limit of 400 entries, but has 401: use fewer, or run "shoal swarm update --limit preferences=401"/,
    );
    await daemon.out('swarm', 'update', '--limit', 'preferences=401', '--limit', 'mounts=2000');
    await daemon.out('swarm', 'update', '--limit', 'mounts=', '--limit', 'routes=3000');
    const read = '{{index .Swarm.Cluster.Spec.Labels "shoal.limits"}}';
    assert.equal(await daemon.out('info', '-f', read), 'preferences=401,routes=3000');
    assert.equal((await deploy('deploy --detach', 401)).status, 0);
    await daemon.out('stack', 'rm', 'large');
  });

  it('are accepted if Shoal 0.1.0 accepted them, and the tasks start', async () => {
    const flags = '--task-history-limit 5000 --max-snapshots 5000 --dispatcher-heartbeat 8760h';
    await daemon.out('swarm', 'update', ...flags.split(' '));
    const read = '{{.Swarm.Cluster.Spec.Orchestration.TaskHistoryRetentionLimit}}';
    assert.equal(await daemon.out('info', '-f', read), '5000');
    await daemon.end();
    await daemon.run();
    await daemon.out('service', 'create', '--name', 'later', 'nginx');
  });

  it('are accepted if docker accepts them, such as a year or a large port range', async () => {
    await daemon.out('swarm', 'update', '--cert-expiry', '8760h');
    const flags = ['--restart-window', '8760h', '--publish', '10000-19999:10000-19999/udp'];
    await daemon.out('service', 'create', '-d', '--name', 'phone', ...flags, 'nginx');
    const read = '{{.Spec.TaskTemplate.RestartPolicy.Window}} {{len .Endpoint.Ports}}';
    assert.equal(await daemon.out('service', 'inspect', '-f', read, 'phone'), '8760h0m0s 10000');
  });
});
