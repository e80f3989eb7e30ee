/** Tests `shoal service logs` with real containers, and compares its output with the stock docker command's. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { existsSync, readdirSync, statSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { createInterface } from 'node:readline';
import { composeProgram } from '../../cli/compose/plugin.ts';
import { shoalCompose, writeFiles } from '../../cli/compose/project-folder.ts';
import { tasksOf } from '../cluster.ts';
import { type Lab, type LabHost, waitFor } from '../lab.ts';
import { create, idle, waitForReason, waitForRunning } from '../requests.ts';

/** The default is enough for one rotation. */
const printedMb = Number(process.env.SHOAL_LOG_MB ?? 25);

export function logTests(labOf: () => Lab): void {
  let lab: Lab;
  let host: LabHost;

  before(async () => {
    lab = labOf();
    host = lab.host(1);
    const talk = 'for i in 1 2 3; do echo line $i; done; echo trouble >&2; sleep 1000000';
    const settings = ['--name', 'talk', '--replicas', '2', '--stop-grace-period', '1s', '--network', 'host'];
    await host.shoal('service', 'create', '-q', ...settings, 'busybox:lab', 'sh', '-c', talk);
    await waitFor('all lines', 20_000, async () => (await linesOf('--raw')).length === 8);
  });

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

  /** Runs a command of shoal until it prints the line `last`, and passes each line to `onLine`. */
  async function follow(words: string[], last: string, onLine: (line: string) => void): Promise<void> {
    const program = join(import.meta.dirname, '../../../cli/shoal.js');
    const child = spawn(process.execPath, [program, '-H', `unix://${host.shoalSocket}`, ...words, '-f'], {
      stdio: ['ignore', 'pipe', 'inherit'],
    });
    try {
      for await (const line of createInterface(child.stdout)) {
        onLine(line);
        if (line === last) return;
      }
      assert.fail(`the logs ended before "${last}"`);
    } finally {
      child.kill();
    }
  }

  const containerOf = async (service: string) =>
    (await waitForRunning(host, service, 1))[0]!.Status.ContainerStatus!.ContainerID!;
  const inspect = async (id: string, field: string) =>
    JSON.parse((await host.engine('inspect', '--format', `{{json .${field}}}`, id)).stdout);

  it('prints a replica’s containers in the order of time, and `compose logs --tail` counts across them', async function () {
    if (!existsSync(composeProgram)) return this.skip();
    const folder = join('/var/lib', lab.name, 'order');
    const compose = async (line: string) => {
      const { status, stdout, stderr } = await shoalCompose(host.shoalSocket, folder, line.split(' '));
      assert.equal(status, 0, stderr);
      return stdout.trim().split('\n');
    };
    const all: string[] = [];
    for (const version of [1, 2, 3, 4]) {
      const command = ['sh', '-c', `echo ${version}a; echo ${version}b; exec sleep 1000000`];
      const a = { image: 'busybox:lab', init: true, network_mode: 'host', command };
      writeFiles(folder, { 'compose.yaml': { services: { a } } });
      await compose('up -d --no-resolve-image');
      all.push(`${version}a`, `${version}b`);
    }
    const logs = (flags = '') => compose(`logs --no-log-prefix ${flags}`.trim());
    await waitFor('the last line', 10_000, async () => (await logs()).includes('4b'));
    assert.deepEqual(await logs(), all);
    assert.deepEqual(await logs('--tail 1'), ['4b']);
    const followed: string[] = [];
    const words = ['compose', '-p', 'order', 'logs', '--no-log-prefix', '--tail', '5'];
    await follow(words, '4b', (line) => followed.push(line));
    assert.deepEqual(followed, all.slice(-5));
    const { stdout } = await host.shoal('service', 'logs', '--raw', '--tail', '1', 'order_a');
    assert.equal(stdout, '1b\n2b\n3b\n4b\n');
  });

  it(`keeps at most 110 MB of a task that prints ${printedMb} MB, and follows its log through the rotation`, async function () {
    this.timeout(60_000 + 2_000 * printedMb);
    await create(host, 'loud', '--network', 'host', ...idle);
    const id = await containerOf('loud');
    const print = (script: string) => host.engine('exec', id, 'sh', '-c', `(${script}) >/proc/1/fd/1`);
    let count = 0;
    const following = follow(['service', 'logs', '--raw', 'loud'], 'end', (line) => {
      if (line === 'end') return;
      const number = Number.parseInt(line, 10);
      // The installed engine may be 20.10, which skips the lines that were unread at a rotation.
      if (process.env.LAB_ENGINE_BIN !== '') assert.equal(number, count);
      count = number + 1;
    });
    const printing = async () => {
      // Waits for the reader after each 10 MB, because the engine skips files that are rotated away before they are read.
      for (let next = 0; next < printedMb * 1000;) {
        const last = Math.min(next + 10_000, printedMb * 1000) - 1;
        await print(`seq ${next} ${last} | sed "s/$/ $(printf %0994d 0)/"`);
        next = last + 1;
        await waitFor(`line ${last}`, 60_000, () => count === next);
      }
      await print('echo end');
    };
    await Promise.all([following, printing()]);
    const folder = dirname(await inspect(id, 'LogPath'));
    const files = readdirSync(folder).filter((name) => name.includes('-json.log'));
    const sizes = files.map((name) => statSync(join(folder, name)).size);
    assert.ok(sizes.length > 1 && sizes.reduce((sum, size) => sum + size) <= 110e6, `sizes: ${sizes}`);
  });

  it('`swarm update` sets the log driver of new containers, turns the limit off, and restarts nothing', async () => {
    await create(host, 'quiet', '--network', 'host', ...idle);
    const configWith = async (...flags: string[]) => {
      const before = await containerOf('quiet');
      await host.shoal('swarm', 'update', ...flags);
      assert.equal(await containerOf('quiet'), before);
      await host.shoal('service', 'update', '--detach', '--force', 'quiet');
      await waitFor('a new container', 30_000, async () => (await containerOf('quiet')) !== before);
      return inspect(await containerOf('quiet'), 'HostConfig.LogConfig');
    };
    await assert.rejects(
      configWith('--log-driver', 'jsonfile'),
      /node h1 has no log driver jsonfile: .*json-file/,
    );
    assert.deepEqual(await configWith('--log-driver', 'local'), { Type: 'local', Config: {} });
    const unlimited = await configWith('--log-driver', 'json-file', '--log-opt', 'max-size=-1');
    assert.deepEqual(unlimited.Config, { 'max-size': '1000t' });
    assert.deepEqual((await configWith('--log-driver', '')).Config, { 'max-size': '20m', 'max-file': '5' });
  });
}
