/** Tests `shoal service logs` with real containers, and compares its output with the stock docker command's. */
import assert from 'node:assert/strict';
import { formCluster, tasksOf } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, waitForReason } from '../requests.ts';

describe('lab: service logs', () => {
  let lab: Lab;
  let host: LabHost;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(1, 'shoal-cli');
    await formCluster(lab, 1);
    host = lab.host(1);
    const talk = 'for i in 1 2 3; do echo line $i; done; echo trouble >&2; sleep 1000000';
    const settings = ['--name', 'talk', '--replicas', '2', '--stop-grace-period', '1s', '--network', 'host'];
    await host.shoal('service', 'create', '-q', ...settings, 'busybox:lab', 'sh', '-c', talk);
    await waitFor('all lines', 20_000, async () => (await linesOf('--raw')).length === 8);
  });
  after(() => lab?.down());

  const linesOf = async (...flags: string[]): Promise<string[]> => {
    const { stdout, stderr } = await host.shoal('service', 'logs', ...flags, 'talk');
    return `${stdout}${stderr}`.split('\n').filter((line) => line !== '');
  };
  const dockersLines = async (...flags: string[]): Promise<string[]> => {
    const { stdout, stderr } = await host.docker('service', 'logs', ...flags, 'talk');
    return `${stdout}${stderr}`.split('\n').filter((line) => line !== '');
  };

  it('prints standard output and standard error separately', async () => {
    const { stdout, stderr } = await host.shoal('service', 'logs', '--raw', 'talk');
    assert.equal(stdout.match(/^line [123]$/gm)?.length, 6);
    assert.equal(stderr, 'trouble\ntrouble\n');
  });

  it('begins each line with service, slot, task and node', async () => {
    for (const line of await linesOf())
      assert.match(line, /^talk\.[12]\.\w{12}@h1 +\| (line [123]|trouble)$/);
  });

  for (const flags of [
    [],
    ['--raw'],
    ['--tail', '1'],
    ['--timestamps'],
    ['--no-task-ids'],
    ['--no-trunc'],
    ['--no-resolve'],
    ['--since', '1h'],
    ['--since', '2020-01-02T03:04:05Z', '--tail', '2', '--no-task-ids'],
  ]) {
    it(`prints the same output as docker: ${flags.join(' ') || 'without flags'}`, async () => {
      const [ours, dockers] = await Promise.all([linesOf(...flags), dockersLines(...flags)]);
      // The order of two containers' lines varies, and docker's padding depends on which line came first.
      const normal = (lines: string[]): string[] => lines.map((line) => line.replace(/ +\| /, ' | ')).sort();
      assert.deepEqual(normal(ours), normal(dockers));
      assert.ok(ours.length > 0);
    });
  }

  it('--since leaves out older lines', async () => {
    assert.deepEqual(await linesOf('--since', '0s'), []);
  });

  it('prints a task’s logs by its id, and nothing for an unknown id', async () => {
    const { stdout } = await host.shoal('service', 'ps', '-q', 'talk');
    const logs = await host.shoal('service', 'logs', '--raw', stdout.trim().split('\n')[0]!);
    assert.equal(logs.stdout, 'line 1\nline 2\nline 3\n');
    await assert.rejects(host.shoal('service', 'logs', 'nobody'), /no such task or service: nobody/);
  });

  it('prints a line of more than 16 KiB in one piece, and --raw gives the same bytes as docker', async () => {
    const script = 'head -c 40000 /dev/zero | tr "\\0" x; echo; printf last';
    const flags = ['--network', 'host', '--restart-condition', 'none'];
    await create(host, 'long', ...flags, 'busybox:lab', 'sh', '-c', script);
    await waitForReason(host, 'long', /finished/);
    const line = 'x'.repeat(40_000);
    for (const client of ['shoal', 'docker'] as const) {
      assert.equal((await host[client]('service', 'logs', '--raw', 'long')).stdout, `${line}\nlast`);
    }
    const { stdout } = await host.shoal('service', 'logs', '--no-task-ids', 'long');
    assert.equal(stdout, `long.1@h1    | ${line}\nlong.1@h1    | last\n`);
  });

  it('prints the lines of a task whose health check has not passed yet', async () => {
    const health = ['--health-cmd', 'false', '--health-start-period', '1h'];
    const program = ['busybox:lab', 'sh', '-c', 'echo waiting for the database; sleep 1000000'];
    await create(host, 'slow', '--network', 'host', ...health, ...program);
    await waitForReason(host, 'slow', /waiting for the health check to pass/);
    for (const client of ['shoal', 'docker'] as const) {
      const logs = async () => (await host[client]('service', 'logs', '--raw', 'slow')).stdout;
      assert.equal(
        await waitFor('a line', 10_000, async () => (await logs()) || undefined),
        'waiting for the database\n',
      );
    }
    assert.equal((await tasksOf(host, 'slow'))[0]?.Status.State, 'starting');
  });
});
