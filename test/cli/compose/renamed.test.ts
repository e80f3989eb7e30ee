/** Tests how `compose up` and `down -v` handle data under other names and on other nodes, with two daemons and simulated containers. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { programs, TestDaemon, waitFor } from '../clusters/daemon.ts';
import { composeFolder, needsCompose } from './plugin.ts';
import { ProjectFolder, shoalCompose } from './project-folder.ts';

describe('shoal compose: renamed and removed data', function () {
  this.timeout(240_000);
  needsCompose();
  let manager: TestDaemon;
  let worker: TestDaemon;
  let root: ProjectFolder;

  before(async () => {
    root = new ProjectFolder('projects', { keep: '' });
    [manager, worker] = await Promise.all([TestDaemon.start('m1'), TestDaemon.start('w1')]);
    await manager.out('swarm', 'init', '--advertise-addr', manager.address);
    const token = await manager.out('swarm', 'join-token', '-q', 'worker');
    await worker.out('swarm', 'join', '--token', token, manager.address);
    await waitFor(
      'both nodes',
      30_000,
      async () => (await shoal('node ls --format {{.Status}}')) === 'Ready\nReady',
    );
  });
  after(() => {
    root?.remove();
    return Promise.all([manager?.destroy(), worker?.destroy()]);
  });

  const shoal = (line: string) => manager.out(...line.split(' '));
  function write(name: string, service: string, mounts: string[], volumes = {}, more = {}): void {
    root.write(`${name}/compose.yaml`, {
      services: { [service]: { image: 'db', volumes: mounts, ...more } },
      volumes,
    });
  }
  /** Returns all output. */
  async function compose(name: string, line: string, expected = 0): Promise<string> {
    const { status, stdout, stderr } = await shoalCompose(
      manager.socket,
      join(root.path, name),
      line.split(' '),
    );
    assert.equal(status, expected, stderr);
    return stdout + stderr;
  }

  it('refuses to deploy from a renamed directory, but only prints a note about the old volume for an unrelated project', async () => {
    write('first', 'db', ['./data:/data', '/anonymous']);
    await compose('first', 'up -d');
    await compose('first', 'down');
    write('unrelated', 'db', ['./data:/data']);
    assert.match(
      await compose('unrelated', 'up --dry-run'),
      /starts empty\. Volume first_data-d888200a .*-p first/,
    );
    renameSync(join(root.path, 'first'), join(root.path, 'second'));
    const refusal = await compose('second', 'up -d', 1);
    assert.match(refusal, /volume first_data-d888200a on node \w+ has data from project first.*-p first/);
    assert.match(
      await compose('second', '-p first up --dry-run'),
      /\.\/data is volume first_data-d888200a\n/,
    );
    await shoal(/`shoal (volume assign .*? --empty)`/.exec(refusal)![1]!);
    assert.match(
      await compose('second', 'up -d'),
      /second_db\.anonymous\.1 starts empty\. Volume first_db\.anonymous\.1/,
    );
  });

  it('refuses to deploy after a path is renamed, and mentions the volume of a renamed service', async () => {
    write('second', 'db', ['./files:/data', '/anonymous']);
    assert.match(
      await compose('second', 'up -d', 1),
      /\.\/files would start empty.* volume second_data-d888200a /,
    );
    write('second', 'store', ['./data:/data', '/anonymous']);
    assert.match(
      await compose('second', 'up -d --remove-orphans'),
      /second_store\.anonymous\.1 starts empty.*volume copy --force second_db\.anonymous\.1 second_store\.anonymous\.1`/,
    );
    assert.match(
      (await manager.shoal('volume', 'ls')).stderr,
      /not mounted by stack second .*shoal volume rm second_db\.anonymous\.1/,
    );
    write('second', 'store', ['./data:/data', 'named:/anonymous'], { named: {} });
    assert.doesNotMatch(await compose('second', 'up -d'), /starts empty/);
    const back = await manager.shoal('stack', 'rollback', 'second', '--to', '2', '--detach');
    assert.match(
      back.stderr,
      /\/anonymous was mounted from volume second_named, .*now volume second_store\.anonymous\.1/,
    );
  });

  it('neither uses nor removes another project’s volume of the same name', async () => {
    write('a', 'db', ['b_cc:/data'], { b_cc: {} });
    await compose('a', 'up -d');
    await compose('a', 'down');
    write('a_b', 'db', ['cc:/data'], { cc: {} });
    assert.match(await compose('a_b', 'up -d', 1), /volume a_b_cc belongs to project a,.*external: true/);
    assert.match(
      await compose('a_b', 'down -v --yes'),
      /a_b_cc is kept, because it was created for project a\./,
    );
    write('a_b', 'db', ['cc:/data'], { cc: { external: true, name: 'a_b_cc' } });
    await compose('a_b', 'up --dry-run');
  });

  it('sends an official image’s mounted scripts as files, even without :ro', async () => {
    write('scripts', 'db', ['./init:/docker-entrypoint-initdb.d']);
    mkdirSync(join(root.path, 'scripts/init'));
    root.write('scripts/init/1.sql', 'select 1');
    assert.match(await compose('scripts', 'up --dry-run'), /is sent with the deploy as 1 read-only file/);
  });

  const copiesOf = async (project: string) =>
    JSON.parse(await shoal(`volume inspect ${project}_data`))[0].Copies.map(
      ({ Node, Status }: Record<string, string>) => `${Node} ${Status}`,
    );

  /** Starts a project whose volume is on w1 and has an earlier copy on m1. */
  async function upWithOtherCopy(project: string): Promise<void> {
    write(project, 'db', ['data:/data'], { data: {} });
    const runOn = async (node: string) => {
      await shoal(`volume assign ${project}_data ${node} --empty`);
      await compose(project, 'up -d');
      await waitFor(
        `the copy on ${node}`,
        60_000,
        async () => (await copiesOf(project))[0] === `${node} current`,
      );
    };
    await runOn('m1');
    await compose(project, 'down');
    await runOn('w1');
  }

  it('continues down -v when a listed copy is removed before the user confirms', async () => {
    await upWithOtherCopy('gone');
    const line = `${process.execPath} ${programs}/shoal.js -H unix://${manager.socket} compose down -v`;
    const env = { PATH: `${composeFolder}:${process.env.PATH}` };
    const terminal = spawn('script', ['-qec', line, '/dev/null'], {
      cwd: join(root.path, 'gone'),
      env,
      timeout: 120_000,
    });
    let output = '';
    terminal.stdout.on('data', (text) => (output += text));
    await waitFor('the question', 60_000, async () => /on m1, .*\[y\/N\]/s.test(output));
    await shoal('volume rm --force --node m1 gone_data');
    terminal.stdin.write('y\n');
    assert.equal((await once(terminal, 'close'))[0], 0, output);
    assert.doesNotMatch(await shoal('volume ls'), /gone_data/);
  });

  it('removes all copies of a volume with down -v, and never reuses the copies on a node that was down', async () => {
    await upWithOtherCopy('copies');
    await worker.end('SIGKILL');
    await waitFor('w1 to be down', 90_000, async () =>
      /Down/.test(await shoal('node ls --format {{.Status}}')),
    );
    assert.match(
      await compose('copies', 'down -v --yes'),
      /on w1, .*; on m1, .*stays on node w1, and is not used again/s,
    );
    assert.deepEqual(await copiesOf('copies'), ['w1 removed']);
    await shoal('service create -q --name again --mount source=copies_data,target=/data db');
    assert.equal(await shoal('service ps again --format {{.Node}}'), 'm1');
  });

  it('down -v removes a volume that has driver options', async () => {
    write('options', 'db', ['memory:/a'], { memory: { driver_opts: { type: 'tmpfs', device: 'tmpfs' } } });
    const isReported = () => shoal('volume inspect options_memory').then(Boolean, () => false);
    await compose('options', 'up --wait');
    await waitFor('the node to report the volume', 30_000, isReported);
    await compose('options', 'down -v --yes');
    assert.equal(await isReported(), false);
  });
});
