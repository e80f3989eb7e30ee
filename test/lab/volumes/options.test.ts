/** Tests the options of volumes, and prunes, on real engines. The cluster begins with the previous release, which leaves volumes without options. */

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import fs from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import type { Problem } from '../../../proto/api/problems.ts';
import { shellLine } from '../../../proto/syntax/shell-line.ts';
import { composeProgram as compose } from '../../cli/compose/plugin.ts';
import { clientOf, formCluster, waitForNodes } from '../cluster.ts';
import { Lab, type LabHost, labMissing, repositoryRoot, waitFor } from '../lab.ts';
import { idle, nodeNamed, runInContainer, waitForRunning } from '../requests.ts';
import { safety } from '../safety.ts';
import { buildRelease } from '../upgrade/previous-release.ts';

const run = promisify(execFile);

describe('lab: options of volumes, and prunes', () => {
  let lab: Lab;
  let h1: LabHost;
  let h2: LabHost;
  /** A directory in which the client and both hosts see the same files. */
  let folder: string;

  /** Runs a command line as a user would, with the manager's release of `shoal`. */
  async function shell(line: string, cwd = folder): Promise<string> {
    const script = `shoal() { ${process.execPath} ${h1.release}/dist/cli/shoal.js "$@"; }; ${line}`;
    const PATH = `${dirname(compose)}:${process.env.PATH}`;
    const env = { ...lab.environment, PATH, SHOAL_HOST: `unix://${h1.shoalSocket}` };
    return (await run('sh', ['-c', script], { cwd, env, timeout: 120_000 })).stdout;
  }

  function write(project: string, mounts: string[], volumes = {}, more = {}): void {
    const app = { image: idle[0], command: idle.slice(1), network_mode: 'none', volumes: mounts };
    const services = { app: { ...app, restart: 'always', stop_grace_period: '0s', ...more } };
    fs.mkdirSync(join(folder, project), { recursive: true });
    fs.writeFileSync(join(folder, project, 'compose.yaml'), JSON.stringify({ services, volumes }));
  }
  const up = (project: string) => shell('shoal compose up -d --no-resolve-image', join(folder, project));
  const down = (project: string) => shell('shoal compose down', join(folder, project));
  const onH1 = { deploy: { placement: { constraints: ['node.hostname==h1'] } } };
  const onH2 = { deploy: { placement: { constraints: ['node.hostname==h2'] } } };
  const rootOf = async (host: LabHost) =>
    (await host.engine('info', '--format', '{{.DockerRootDir}}')).stdout.trim();

  function bindOptions(directory: string) {
    fs.mkdirSync(join(folder, directory));
    return { driver_opts: { type: 'none', o: 'bind', device: join(folder, directory) } };
  }
  const fileIn = (directory: string) => fs.readFileSync(join(folder, directory, 'rows'), 'utf8').trim();

  async function inTask(service: string, script: string): Promise<string> {
    const [{ NodeID, Status }] = (await waitForRunning(h1, service, 1)) as [
      Awaited<ReturnType<typeof waitForRunning>>[number],
    ];
    const host = NodeID === (await nodeNamed(h1, 'h1')).ID ? h1 : h2;
    return (await runInContainer(host, Status.ContainerStatus!.ContainerID, 'sh', '-c', script)).trim();
  }

  async function upgrade(host: LabHost): Promise<void> {
    await host.killShoald();
    host.release = repositoryRoot;
    await host.startShoald();
    await waitForNodes(lab.hosts, 1);
  }

  async function problemOf(volume: string): Promise<Problem | undefined> {
    const problems = await clientOf(h1).get<Problem[]>('/swarm/problems');
    return problems.find(({ ID }) => ID === `volume/${volume}/options`);
  }

  /** Before Engine 23, a prune has no `all`, and removes named volumes without it. */
  async function pruneAll(): Promise<void> {
    for (const host of lab.hosts) {
      await host.engine('container', 'prune', '--force');
      await host.engine('volume', 'create', 'control');
      await host.engine('volume', 'prune', '-af').catch(() => host.engine('volume', 'prune', '-f'));
      await host.docker('volume', 'prune', '-af').catch(() => host.docker('volume', 'prune', '-f'));
      await host.docker('system', 'prune', '--force', '--volumes');
      assert.doesNotMatch((await host.engine('volume', 'ls', '-q')).stdout, /control/);
    }
  }

  before(async function () {
    if (labMissing() || !fs.existsSync(compose)) return this.skip();
    const previous = await buildRelease('0.6.0');
    lab = await Lab.up(2, 'shoal-options');
    [h1, h2] = [lab.host(1), lab.host(2)];
    folder = `/var/lib/${lab.name}/files`;
    for (const host of lab.hosts) host.release = previous;
    await formCluster(lab, 1);
    for (const project of ['running', 'stopped']) write(project, ['./data:/data'], {}, onH2);
    // No rename leads out of h1's directory of volumes.
    const volumes = join(await rootOf(h1), 'volumes');
    await h1.exec('mount', '--bind', volumes, volumes);
    write('mounted', ['./data:/data'], {}, onH1);
    for (const project of ['dropped', 'idle'])
      write(project, ['data:/data'], { data: bindOptions(`${project}-disk`) }, onH2);
    for (const project of ['running', 'stopped', 'mounted', 'dropped', 'idle']) {
      await up(project);
      await inTask(`${project}_app`, `echo ${project} > /data/rows; chown 7:8 /data /data/rows`);
    }
    for (const project of ['stopped', 'idle']) await down(project);
    const options = `volume-opt=type=none,volume-opt=o=bind,volume-opt=device=${bindOptions('single-disk').driver_opts.device}`;
    await shell(
      `shoal service create -q --name single --stop-grace-period 0s --no-resolve-image --mount src=single,dst=/data,${options} ${shellLine(idle)}`,
    );
    await inTask('single', 'echo single > /data/rows');
    await upgrade(h1);
  });

  after(() => lab?.down());

  it('options without a driver reach the engine, even through an agent of 0.6.0', async () => {
    const volumes = {
      disk: bindOptions('new-disk'),
      ram: { driver_opts: { type: 'tmpfs', device: 'tmpfs' } },
    };
    write('new', ['disk:/disk', 'ram:/ram'], volumes, onH2);
    await up('new');
    assert.match(await inTask('new_app', 'echo new > /disk/rows; grep " /ram " /proc/mounts'), /^tmpfs/);
    safety.equal(fileIn('new-disk'), 'new');
    await upgrade(h2);
  });

  it('a volume that 0.6.0 made without its options keeps its data and is backed up, until the problem’s command moves the data', async () => {
    await waitFor('the problem', 30_000, async () => (await problemOf('dropped_data')) !== undefined);
    fs.mkdirSync(join(folder, 'target'));
    await h1.shoalWithInput('RESTIC_PASSWORD=open', 'secret', 'create', 'backup', '-');
    await h1.shoal('swarm', 'update', '--backup-target', join(folder, 'target'), '--backup-secret', 'backup');
    assert.match(await shell('shoal volume backup dropped_data 2>&1'), /is saved/);
    await down('dropped');
    await up('dropped');
    safety.equal(await inTask('dropped_app', 'cat /data/rows'), 'dropped');

    await waitFor('the problem', 30_000, async () => (await problemOf('dropped_data')) !== undefined);
    await shell((await problemOf('dropped_data'))!.Advice[0]!.Command!);
    await up('dropped');
    safety.equal(
      await inTask('dropped_app', 'echo more >> /data/rows; stat -c %u:%g /data /data/rows'),
      '7:8\n7:8',
    );
    safety.equal(fileIn('dropped-disk'), 'dropped\nmore');
    assert.equal(await problemOf('dropped_data'), undefined);
  });

  it('a project that was down during the upgrade finds its data, and can use what is in the new place instead', async () => {
    await up('idle');
    safety.equal(await inTask('idle_app', 'cat /data/rows'), 'idle');
    fs.writeFileSync(join(folder, 'idle-disk', 'rows'), 'newer');
    await waitFor('the problem', 30_000, async () => (await problemOf('idle_data')) !== undefined);
    await shell((await problemOf('idle_data'))!.Advice.at(-1)!.Command!);
    await up('idle');
    safety.equal(await inTask('idle_app', 'cat /data/rows'), 'newer');
    safety.equal(await shell('tar -xOf idle_data.tar ./rows'), 'idle\n');
  });

  it('a new service runs on the node that has its path’s files, and what-if’s command puts them into a volume', async () => {
    const path = join(folder, 'own');
    fs.mkdirSync(path);
    await h2.exec(
      'sh',
      '-c',
      `mount -t tmpfs tmpfs ${path} && mkdir ${path}/db && echo found > ${path}/db/rows`,
    );
    await h1.exec('mkdir', `${path}/db`);
    await shell(
      `shoal service create -q --name finder --stop-grace-period 0s --no-resolve-image --mount type=bind,src=${path}/db,dst=/data ${shellLine(idle)}`,
    );
    safety.equal(await inTask('finder', 'cat /data/rows'), 'found');
    const command = await waitFor(
      'the command',
      30_000,
      async () => /shoal service stop finder.*/.exec(await shell('shoal node what-if h2 || true'))?.[0],
    );
    // Without DRBD, the volume keeps one copy.
    await shell(command);
    assert.doesNotMatch(await shell('shoal service inspect --format "{{json .Spec}}" finder'), /"bind"/);
    safety.equal(await inTask('finder', 'cat /data/rows'), 'found');
  });

  it('the command never mixes two sets of files, and starts a service without a stack again', async () => {
    const command = (await problemOf('single'))!.Advice[0]!.Command!;
    fs.writeFileSync(join(folder, 'single-disk', 'other'), '');
    await assert.rejects(shell(command));
    fs.rmSync(join(folder, 'single-disk', 'other'));
    await shell((await problemOf('single'))!.Advice[0]!.Command!);
    await inTask('single', 'echo more >> /data/rows');
    safety.equal(fileIn('single-disk'), 'single\nmore');
    assert.match(await shell('shoal service inspect single'), /node\.id==/);
    assert.doesNotMatch(await shell('shoal volume ls -q'), /^copy-/m);
  });

  it('a change of options is refused, and the command in the refusal moves the data', async () => {
    const changeTo = async (data: object) => {
      write('changed', ['data:/data'], { data }, onH2);
      const [before] = await waitForRunning(h1, 'changed_app', 1);
      const refusal: string = await up('changed').then(assert.fail, ({ stderr }) => stderr);
      assert.equal((await waitForRunning(h1, 'changed_app', 1))[0]!.ID, before!.ID);
      assert.deepEqual(refusal.match(/move the data of \w+/g), ['move the data of h2']);
      await shell(/`(shoal .+?)`/.exec(refusal)?.[1] ?? assert.fail(refusal));
      await up('changed');
      return inTask('changed_app', 'echo row >> /data/rows; wc -l < /data/rows');
    };
    write('changed', ['data:/data'], { data: {} }, onH2);
    await up('changed');
    await inTask('changed_app', 'echo row > /data/rows');
    const second = bindOptions('second-disk');
    safety.equal(await changeTo(second), '2');
    // A failed start leaves such a volume on a node that has none of the data.
    const options = Object.entries(second.driver_opts).flatMap((option) => ['--opt', option.join('=')]);
    await h1.engine('volume', 'create', ...options, 'changed_data');
    await waitFor('the report of h1', 30_000, async () =>
      /"h1"/.test(await shell('shoal volume inspect changed_data')),
    );
    safety.equal(await changeTo({}), '3');
    safety.equal(fileIn('second-disk'), 'row\nrow');
  });

  it('no prune deletes the data of a bind mount, or an old copy', async () => {
    await shell('shoal volume export --stop changed_data changed.tar');
    await shell('shoal volume import --force changed_data changed.tar');
    write('fresh', ['./data:/data']);
    await up('fresh');
    await inTask('fresh_app', 'echo fresh > /data/rows');
    await inTask('running_app', 'echo more >> /data/rows');
    for (const project of ['fresh', 'running', 'mounted']) await down(project);
    await pruneAll();
    safety.match((await h2.engine('volume', 'ls', '-q')).stdout, /^changed_data\.old-/m);
    const expected = { fresh: 'fresh', running: 'running\nmore', stopped: 'stopped', mounted: 'mounted' };
    for (const [project, rows] of Object.entries(expected)) {
      await up(project);
      safety.equal(await inTask(`${project}_app`, 'cat /data/rows'), rows);
    }
  });

  it('a volume of 0.6.0 can still be restored, moved and removed, and stays protected', async () => {
    const [running, stopped] = ['running_data-d888200a', 'stopped_data-d888200a'];
    await shell(`shoal volume backup ${running}`);
    await inTask('running_app', 'echo lost > /data/rows');
    await shell(`shoal volume restore --force ${running}`);
    for (const project of ['running', 'stopped']) await down(project);
    await shell(`shoal volume move ${stopped} h1`);
    await pruneAll();
    safety.equal(await shell(`shoal volume export ${running} - | tar -xO ./rows`), 'running\nmore\n');
    safety.equal(await shell(`shoal volume export ${stopped} - | tar -xO ./rows`), 'stopped\n');
    await shell(`shoal volume rm ${running}`);
    const root = await rootOf(h2);
    await waitFor(
      'the moved data to be gone',
      30_000,
      async () => fs.readdirSync(join(root, 'shoal-bind-data')).length === 0,
    );
  });

  it('in a directory of volumes that is a mount, the data is there after a reboot, and can be restored and removed', async () => {
    const name = 'mounted_data-d888200a';
    const outside = join(await rootOf(h1), 'shoal-bind-data');
    await h1.killShoald();
    await h1.exec('umount', join(outside, name));
    safety.equal(
      (
        await h1.engine(
          'run',
          '--rm',
          '--network',
          'none',
          '-v',
          `${name}:/data`,
          idle[0]!,
          'cat',
          '/data/rows',
        )
      ).stdout,
      'mounted\n',
    );
    await upgrade(h1);
    await shell(`shoal volume export --live ${name} mounted.tar`);
    await down('mounted');
    await pruneAll();
    await shell(`shoal volume import --force ${name} mounted.tar`);
    await pruneAll();
    safety.equal(await shell(`shoal volume export ${name} - | tar -xO ./rows`), 'mounted\n');
    await shell(`shoal volume rm ${name}`);
    assert.deepEqual(fs.readdirSync(outside), []);
  });
});
