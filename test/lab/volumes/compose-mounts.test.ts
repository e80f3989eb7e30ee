/** Tests bind mounts of Compose projects on real engines. The hosts share all files, except that each host has one private directory. */

import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import fs from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { composeProgram as compose } from '../../cli/compose/plugin.ts';
import { shoalCompose } from '../../cli/compose/project-folder.ts';
import { formCluster, nodesSeenBy } from '../cluster.ts';
import { Lab, type LabHost, labMissing, repositoryRoot, waitFor } from '../lab.ts';
import { idle, nodeNamed, runInContainer, waitForRunning } from '../requests.ts';
import { safety } from '../safety.ts';
import { addEditTests } from './compose-edits.ts';

const run = promisify(execFile);

type Files = Record<string, string | readonly [content: string, mode: number]>;

describe('lab: mounts of Compose projects', () => {
  let lab: Lab;
  let h1: LabHost;
  let h2: LabHost;
  /** A directory in which the client and both hosts see the same files. */
  let shared: string;
  /** A directory in which the client and each host have separate files. */
  let own: string;

  const service = (volumes: string[], more = {}) => ({
    image: idle[0],
    command: idle.slice(1),
    network_mode: 'none',
    volumes,
    ...more,
  });

  /** Writes a project and returns its directory. The directory's base name is the project's name. */
  function project(directory: string, services: object, files: Files = {}, volumes = {}): string {
    for (const [name, file] of Object.entries({
      ...files,
      'compose.yaml': JSON.stringify({ services, volumes }),
    })) {
      const [content, mode] = typeof file === 'string' ? [file, 0o644] : file;
      fs.mkdirSync(dirname(join(directory, name)), { recursive: true });
      fs.writeFileSync(join(directory, name), content, { mode });
    }
    return directory;
  }

  const env = { PATH: `${dirname(compose)}:${process.env.PATH}` };
  const shoalIn = (directory: string, ...words: string[]) =>
    shoalCompose(h1.shoalSocket, directory, words, env);
  async function up(directory: string, ...flags: string[]): Promise<string> {
    const { status, stdout, stderr } = await shoalIn(
      directory,
      'up',
      '--detach',
      '--no-resolve-image',
      ...flags,
    );
    assert.equal(status, 0, stderr);
    return stderr + stdout;
  }
  const down = (name: string) => shoalIn(own, '--project-name', name, 'down');
  async function refusal(directory: string): Promise<string> {
    const { status, stderr } = await shoalIn(directory, 'up', '--dry-run', '--no-resolve-image');
    assert.equal(status, 1, stderr);
    return stderr;
  }

  /** Runs the first command that a refusal suggests. */
  async function follow(message: string): Promise<void> {
    // Replaces ssh with a shell function, because the lab's hosts have no ssh server.
    const script = `ssh() { ${lab.scriptPath} exec "$1" env DOCKER_HOST=unix://${h2.dockerSocket} sh -c "$2"; }; shoal() { ${process.execPath} ${repositoryRoot}/dist/cli/shoal.js "$@"; }; ${/`(.+?)`/.exec(message)![1]}`;
    await run('sh', ['-c', script], { env: { ...lab.environment, SHOAL_HOST: `unix://${h1.shoalSocket}` } });
  }

  /** Runs the script in each task, and returns each node's name with the output. */
  async function inTasks(name: string, script: string, replicas = 1): Promise<string[]> {
    const nodes = await nodesSeenBy(h1);
    const outputs = (await waitForRunning(h1, name, replicas)).map(async ({ NodeID, Status }) => {
      const node = nodes.find(({ ID }) => ID === NodeID)!.Description.Hostname;
      const host = node === 'h1' ? h1 : h2;
      return `${node} ${(await runInContainer(host, Status.ContainerStatus!.ContainerID, 'sh', '-c', script)).trim()}`;
    });
    return Promise.all(outputs);
  }
  const inTask = async (name: string, script: string) => (await inTasks(name, script))[0]!.slice(3);

  before(async function () {
    if (labMissing() || !fs.existsSync(compose)) return this.skip();
    lab = await Lab.up(2, 'shoal-mounts');
    [h1, h2] = [lab.host(1), lab.host(2)];
    [shared, own] = [`/var/lib/${lab.name}/shared`, `/var/lib/${lab.name}/own`];
    fs.mkdirSync(own);
    for (const host of lab.hosts) await host.exec('mount', '-t', 'tmpfs', 'own', own);
    await formCluster(lab, 1);
  });

  after(() => lab?.down());

  it('files and small read-only directories are sent to the nodes, keep their modes, and hide the image’s files', async () => {
    const volumes = [
      './run $$1.sh:/run.sh',
      './conf:/etc/conf:ro',
      './other.conf:/etc/conf/a.conf',
      './bin:/usr:ro',
    ];
    const directory = project(
      `${own}/files`,
      { web: service(volumes) },
      {
        'run $1.sh': ['#!/bin/sh\necho "$0" {{.Node}}\n', 0o755],
        'conf/a.conf': 'hidden',
        'conf/empty': '',
        'conf/deep/key': ['\0key', 0o600],
        'other.conf': 'other',
        'bin/tool': 'tool',
      },
    );
    fs.mkdirSync(join(directory, 'conf/sites'));
    await up(directory);
    const script = `/run.sh; cat /etc/conf/a.conf; echo; cd /etc/conf; stat -c '%n %a %s' empty deep/key; ls -d sites; ls /usr; touch new 2>/dev/null || echo read-only`;
    assert.deepEqual((await inTask('files_web', script)).split('\n'), [
      '/run.sh {{.Node}}',
      'other',
      'empty 644 0',
      'deep/key 600 4',
      'sites',
      'tool',
      'read-only',
    ]);
    for (const name of ['other.conf', 'conf']) fs.rmSync(join(directory, name), { recursive: true });
    assert.equal(
      (await refusal(directory)).match(/was sent with the last deploy, but is missing/g)?.length,
      2,
    );
  });

  it('a file without :ro becomes writable for the container’s user, who shares it with the other containers', async () => {
    const accounts = 'echo guest:x:405:100::/:/bin/sh > /etc/passwd; echo staff:x:50: > /etc/group';
    await h1.engine('run', '--name=guest', '--network=none', idle[0]!, 'sh', '-c', accounts);
    await h1.engine('commit', '--change=USER guest:staff', 'guest', 'guest:lab');
    const guest = {
      image: 'guest:lab',
      stop_grace_period: '0s',
      deploy: { placement: { constraints: ['node.hostname==h1'] } },
    };
    const write = (mode: string) => {
      const volumes = [`./app.ini:/app.ini${mode}`, './app.ini:/fixed.ini:ro'];
      return project(
        `${own}/written`,
        { root: service(volumes, { ...guest, image: idle[0] }), named: service(volumes, guest) },
        { 'app.ini': 'a=1' },
      );
    };
    await up(write(':ro'));
    const directory = write('');
    await up(directory);
    const script =
      'echo b >> /app.ini; stat -c " %u:%g " /app.ini; cat /app.ini; (: >> /fixed.ini) 2>/dev/null || echo " fixed"';
    const words = async (name: string) => (await inTask(name, script)).split(/\s+/).join(' ');
    assert.equal(await words('written_root'), '0:0 a=1b fixed');
    await waitFor(
      'the other copy',
      10_000,
      async () => (await inTask('written_named', 'cat /app.ini')) === 'a=1b',
    );
    assert.equal(await words('written_named'), '405:50 a=1b b fixed');
    const oneOff = await shoalIn(
      directory,
      'run',
      '-T',
      '--no-resolve-image',
      '--user',
      '405',
      'root',
      'sh',
      '-c',
      'echo c >> /app.ini; cat /app.ini',
    );
    assert.equal(oneOff.stdout, 'a=1b\nb\nc\n', oneOff.stderr);
    await waitFor('the one-off’s change', 10_000, async () =>
      (await inTask('written_root', 'cat /app.ini')).endsWith('c'),
    );
  });

  addEditTests({
    manager: () => h1,
    project: (path, services, files) => project(`${own}/${path}`, services, files),
    service,
    shoalIn,
    up,
    refusal,
    inTask,
    inTasks,
  });

  it('a missing directory becomes one shared volume, and a deploy from another directory reuses that volume', async () => {
    const services = {
      app: service(['./data:/data'], { deploy: { replicas: 2 } }),
      logs: service(['./data/logs:/logs']),
    };
    assert.match(
      await up(project(`${own}/fresh`, services)),
      /\.\/data is missing or empty .* becomes volume/,
    );
    const [writer = ''] = await inTasks('fresh_logs', 'echo line | tee /logs/today');
    safety.deepEqual(await inTasks('fresh_app', 'cat /data/logs/today', 2), [writer, writer]);
    assert.match(await up(project(`${own}/elsewhere/fresh`, services)), /Nothing to change/);
  });

  it('a deploy is refused while the data is on the client, and succeeds with that data after the suggested import', async () => {
    const services = { app: service(['./app.db:/app.db', './up:/up', './up/new:/new']) };
    const directory = project(`${own}/imported`, services, {
      'app.db': 'SQLite format 3\0',
      'up/photo': 'photo',
    });
    const lines = (await refusal(directory)).split('\n').filter((line) => line.includes('holds data'));
    assert.equal(lines.length, 2);
    for (const line of lines) await follow(line);
    await up(directory);
    const script =
      'echo more >> /app.db; echo new > /new/file; head -c 6 /app.db; cat /up/photo /up/new/file';
    safety.equal(await inTask('imported_app', script), 'SQLitephotonew');
    assert.match(await up(project(`${own}/elsewhere/imported`, services)), /Nothing to change/);
  });

  it('--import-mounts copies a directory to the node that the service needs', async () => {
    const deploy = { placement: { constraints: ['node.hostname==h2'] } };
    const services = { app: service(['./config:/config', './config/new:/new'], { deploy }) };
    const directory = project(`${own}/offered`, services, { 'config/app.yml': 'a: 1' });
    assert.match(await refusal(directory), /holds data on this machine.* or the flag --import-mounts$/m);
    assert.match(await up(directory, '--dry-run', '--import-mounts'), /is copied into .*create service/s);
    assert.match(await up(directory, '--import-mounts'), /has the imported data on node h2/);
    const script = 'echo b > /new/file; cat /config/app.yml /config/new/file';
    safety.deepEqual(await inTasks('offered_app', script), ['h2 a: 1b']);
    assert.match(await up(directory, '--import-mounts'), /Nothing to change/);
  });

  it('the files of a Mac belong to the service’s user', async () => {
    const services = { app: service(['./data:/data', './key:/key:ro'], { user: '1000:1001' }) };
    const files = { 'data/app.db': 'rows', key: ['hush', 0o600] } as const;
    const cwd = project(`${own}/mac`, services, files);
    await run('chown', ['-R', '501:20', cwd]);
    const asMac = `--import=data:text/javascript,Object.defineProperty(process,'platform',{value:'darwin'})`;
    const shoal = (line: string) =>
      run(
        process.execPath,
        [asMac, `${repositoryRoot}/dist/cli/shoal.js`, '-H', `unix://${h1.shoalSocket}`, ...line.split(' ')],
        { cwd, env },
      );
    await shoal('compose up -d --no-resolve-image --import-mounts');
    const script = 'echo >> /data/app.db && touch /data/new && stat -c %u:%g /data/app.db && cat /key';
    assert.equal(await inTask('mac_app', script), '1000:1001\nhush');
    assert.match(
      (await shoal('volume import plain data')).stderr,
      /keep this Mac’s owners.*--owner UID:GID plain data/,
    );
    await assert.rejects(shoal('volume import --owner node other data'), /write UID or UID:GID/);
    await assert.rejects(shoal('volume import --owner 1 other key'), /--owner needs a directory/);
  });

  it('up asks in a terminal whether to copy a directory', async () => {
    const cwd = project(`${own}/asked`, { app: service(['./config:/config']) }, { 'config/app.yml': 'a: 1' });
    const line = `${process.execPath} ${repositoryRoot}/dist/cli/shoal.js -H unix://${h1.shoalSocket} compose up -d --no-resolve-image`;
    const statusAfter = async (answer: string) => {
      const terminal = spawn('script', ['-qec', line, '/dev/null'], { cwd, env, timeout: 120_000 });
      let output = '';
      terminal.stdout.on('data', (text) => (output += text));
      await waitFor('the question', 60_000, async () => /\.\/config has files.*\[y\/N\]/s.test(output));
      terminal.stdin.write(`${answer}\n`);
      return (await once(terminal, 'close'))[0];
    };
    assert.deepEqual([await statusAfter('n'), await statusAfter('y')], [1, 0]);
    safety.equal(await inTask('asked_app', 'cat /config/app.yml'), 'a: 1');
  });

  it('an imported directory follows the edits, and the suggested command recovers the data after the project directory is renamed', async () => {
    const write = (name: string, mode: string, style: string) =>
      project(
        `${own}/${name}`,
        { app: service(['./db:/db', `./theme:/theme${mode}`]) },
        { 'theme/style': style },
      );
    await follow(await refusal(write('before', '', 'v1')));
    await up(`${own}/before`);
    await inTask('before_app', 'echo rows > /db/rows');
    await up(write('before', ':ro', 'v2'));
    safety.equal(await inTask('before_app', 'cat /theme/style'), 'v2');
    await down('before');
    fs.renameSync(`${own}/before`, `${own}/after`);
    await follow(await refusal(`${own}/after`));
    await up(`${own}/after`);
    safety.equal(await inTask('after_app', 'cat /db/rows /theme/style'), 'rows\nv2');
  });

  it('data that docker compose left on a node is reused, even after `down` and from another directory', async () => {
    const services = {
      db: service(['./data:/data', './app.db:/app.db', '/cache']),
      queue: service(['jobs:/jobs'], { deploy: { replicas: 2 } }),
    };
    const write = (directory: string) => project(directory, services, {}, { jobs: {} });
    const there = `${own}/on-h2/left`;
    await h2.exec(
      'sh',
      '-c',
      `mkdir -p ${there} && cp ${write(`${shared}/left`)}/compose.yaml ${there}; touch ${there}/app.db`,
    );
    const composeOnH2 = (...words: string[]) =>
      h2.exec(
        'env',
        '-C',
        there,
        `DOCKER_HOST=unix://${h2.dockerSocket}`,
        compose,

        ...words,
      );
    await composeOnH2('create');
    await composeOnH2('down');
    assert.match(
      await refusal(write(`${own}/left`)),
      /\.\/data may hold data on node h2, where docker compose has left volume left_jobs.*docker compose create/,
    );
    await composeOnH2('up', '--detach', '--scale', 'queue=1');
    await composeOnH2('exec', '-T', 'db', 'sh', '-c', 'echo rows | tee /data/rows /cache/rows > /app.db');
    await composeOnH2('exec', '-T', 'queue', 'sh', '-c', 'echo job > /jobs/1');
    const directory = write(`${own}/left`);
    assert.match(await refusal(directory), /docker compose still runs this project on node h2/);
    await composeOnH2('stop');
    await follow(await refusal(directory));
    await up(directory);
    const check = async () => {
      safety.deepEqual(await inTasks('left_db', 'cat /data/rows /app.db /cache/rows'), [
        'h2 rows\nrows\nrows',
      ]);
      safety.deepEqual(await inTasks('left_queue', 'cat /jobs/1', 2), ['h2 job', 'h2 job']);
    };
    await check();
    await composeOnH2('down');
    assert.match(await up(directory), /Nothing to change/);
    await down('left');
    await up(write(`${own}/elsewhere/left`));
    await check();
  });

  it('a directory that is used in place on a node can be backed up, restored and moved, but a drain does not move it', async () => {
    const shoal = async (...words: string[]) => Object.values(await h1.shoal(...words)).join('');
    fs.mkdirSync(`${shared}/backups`, { recursive: true });
    await h1.shoalWithInput('RESTIC_PASSWORD=secret', 'secret', 'create', 'backup', '-');
    await shoal('swarm', 'update', '--backup-target', `${shared}/backups`, '--backup-secret', 'backup');
    const [data, state] = [`${own}/kept/data`, `${own}/state`];
    await h2.exec('sh', '-c', `mkdir -p ${data} ${state}; echo one | tee ${data}/file > ${state}/file`);
    const more = {
      restart: 'always',
      stop_grace_period: '0s',
      deploy: { labels: { 'shoal.backup': '@yearly' } },
    };
    const directory = project(`${own}/kept`, { app: service(['./data:/data', `${state}:/state`], more) });
    assert.doesNotMatch(await up(directory), /not backed up/);
    const [relative = '', absolute = ''] = await waitFor('both records', 20_000, async () => {
      const rows = (await shoal('volume', 'ls', '--filter', 'stack=kept')).split('\n');
      const names = [data, state].map(
        (path) => new RegExp(`^(\\S+) +h2 .* ${path}$`, 'm').exec(rows.join('\n'))?.[1],
      );
      return names.every(Boolean) && names;
    });
    const read = () => inTasks('kept_app', 'cat /data/file /state/file');
    assert.match(await shoal('volume', 'backup', relative), /is saved.*paused.*is saved/s);
    await inTask('kept_app', 'echo two | tee /data/file /state/file');
    await assert.rejects(
      shoal('volume', 'restore', '--force', relative),
      new RegExp(`Add --with ${absolute}`),
    );
    await shoal('volume', 'restore', '--force', relative, '--with', absolute);
    safety.deepEqual(await read(), ['h2 one\none']);
    safety.equal(
      (await h2.exec('sh', '-c', `cat ${data}.old-*/file ${state}.old-*/file`)).stdout,
      'two\ntwo\n',
    );

    const removals = async () => (await shoal('volume', 'ls')).match(/rm -rf .* # on node h2/g) ?? [];
    assert.equal((await removals()).length, 2);
    await h2.exec('sh', '-c', [...(await removals()), `rm -r ${data}`].join('\n'));
    const untilMissing = () =>
      waitFor('the missing directory', 30_000, async () =>
        (await shoal('volume', 'ls')).includes(`${data} is missing on node h2`),
      );
    await untilMissing();
    await waitFor('no old copies', 30_000, async () => (await removals()).length === 0);
    // The running task still mounts the deleted directory.
    await shoal('volume', 'assign', relative, 'h2', '--empty');
    await waitFor('a task on the new directory', 30_000, () => inTasks('kept_app', 'touch /data/new'));
    await h2.exec('rm', '-r', data);
    await untilMissing();
    const [snapshot = ''] = (await shoal('volume', 'snapshots', '-q', relative)).split('\n');
    assert.match(await refusal(directory), new RegExp(`is missing there.*volume restore ${relative}`));
    await shoal('volume', 'restore', relative, snapshot, '--force', '--with', absolute);
    safety.deepEqual(await read(), ['h2 one\none']);

    await shoal('volume', 'move', relative, 'h1', '--with', absolute);
    safety.deepEqual(await read(), ['h1 one\none']);
    await inTask('kept_app', 'echo three | tee /data/file /state/file');
    assert.match(await up(directory), /app: stays on node h1/);
    assert.match((await shoalIn(directory, 'down', '--volumes', '--yes')).stderr, /The directory .* is kept/);
    assert.deepEqual(
      (await shoal('volume', 'ls', '-q', '--filter', 'stack=kept')).trim().split('\n'),
      [relative, absolute].sort(),
    );
    await up(directory);
    safety.deepEqual(await read(), ['h1 three\nthree']);

    await h2.exec('sh', '-c', `mount -t tmpfs disk ${state}`);
    await assert.rejects(
      shoal('volume', 'move', relative, 'h2', '--with', absolute),
      /state is a mount point/,
    );
    await down('kept');
    await shoal('volume', 'rm', relative, absolute);
    safety.equal((await h1.exec('cat', `${data}/file`, `${state}/file`)).stdout, 'three\nthree\n');
  });

  it('single files are backed up by a schedule under `labels`, even while another mount fails, and come back as files', async () => {
    const shoal = async (...words: string[]) => Object.values(await h1.shoal(...words)).join('');
    const [notes, counter] = [`${own}/files/notes.db`, `${own}/counter`];
    await h2.exec(
      'sh',
      '-c',
      `mkdir -p ${own}/files; echo one | tee ${notes} > ${counter}; chown 7:8 ${counter}`,
    );
    const more = { restart: 'always', stop_grace_period: '0s', labels: { 'shoal.backup': '@yearly' } };
    await up(project(`${own}/files`, { app: service(['./notes.db:/notes', `${counter}:/counter`], more) }));
    const [relative = '', absolute = ''] = await waitFor('both records', 20_000, async () => {
      const rows = await shoal('volume', 'ls', '--filter', 'stack=files');
      const names = [notes, counter].map(
        (path) => new RegExp(`^(\\S+) +h2 .* ${path}$`, 'm').exec(rows)?.[1],
      );
      return names.every(Boolean) && names;
    });
    await waitFor('the schedule', 20_000, async () =>
      /"Text": "@yearly"/.test(await shoal('volume', 'inspect', relative)),
    );
    assert.match(await shoal('volume', 'backup', relative), /is saved.*paused.*is saved/s);
    await inTask('files_app', 'echo two | tee /notes /counter');
    await shoal('volume', 'restore', '--force', relative, '--with', absolute);
    safety.deepEqual(await inTasks('files_app', 'cat /notes /counter; stat -c %u:%g /counter'), [
      'h2 one\none\n7:8',
    ]);
    await assert.rejects(
      shoal('volume', 'move', relative, 'h1', '--with', absolute),
      /is a single file, which can't be moved/,
    );

    await shoal('service', 'update', '-d', '--backup-mode', 'live', 'files_app');
    await inTask('files_app', 'echo three > /counter');
    await h2.exec('rm', notes);
    await safety.rejects(
      shoal('volume', 'backup', absolute),
      ({ stdout, stderr }: Record<'stdout' | 'stderr', string>) =>
        stdout.startsWith(`Volume ${absolute} is saved`) && stderr.includes(`${relative} could not be saved`),
    );
    await shoal('volume', 'restore', absolute, '--as', 'trial');
    safety.equal(
      fs.readFileSync(`${dirname(h2.dataDir)}/docker/volumes/trial/_data/counter`, 'utf8'),
      'three\n',
    );
    await shoal('volume', 'restore', '--force', '--alone', relative);
    safety.deepEqual(await inTasks('files_app', 'cat /notes'), ['h2 one']);
    await down('files');
  });

  it('a service that mounts an absolute path runs on the node that has or creates the path, and does not move while that node is down', async () => {
    await h2.exec('sh', '-c', `mkdir ${own}/media && echo film > ${own}/media/film`);
    const directory = project(`${own}/paths`, {
      player: service([`${own}/media:/media`, '/etc/hostname:/host:ro']),
      writer: service([`${own}/new/state:/state`]),
      reader: service([`${own}/new:/new:ro`]),
    });
    await up(directory);
    safety.deepEqual(await inTasks('paths_player', 'cat /media/film'), ['h2 film']);
    const written = await inTasks('paths_writer', 'echo saved | tee /state/file');
    safety.deepEqual(await inTasks('paths_reader', 'cat /new/state/file'), written);

    await h2.killShoald();
    await waitFor('h2 to be down', 60_000, async () => (await nodeNamed(h1, 'h2')).Status.State === 'down');
    assert.doesNotMatch(
      (await shoalIn(directory, 'up', '--dry-run', '--no-resolve-image')).stdout,
      /^(create|update)/m,
    );
    await h1.shoal('stack', 'rm', 'paths');
    assert.match(
      (await shoalIn(directory, 'up', '--dry-run', '--no-resolve-image')).stderr,
      /player: stays on node h2/,
    );
    const other = project(`${own}/other`, { app: service(['./data:/data']) });
    assert.match(await refusal(other), /\.\/data may hold data on a node: node h2 is down/);

    const app = service(['db:/db'], { stop_grace_period: '0s' });
    const fresh = project(`${own}/fresh`, { app }, {}, { db: {} });
    assert.match(await refusal(fresh), /may exist on a node: node h2 is down/);
    await h1.shoal('volume', 'assign', 'fresh_db', 'h1', '--empty');
    await up(fresh);
    await inTask('fresh_app', 'touch /db/removed');
    assert.equal((await shoalIn(fresh, 'down', '--volumes', '--yes')).status, 0);
    await up(fresh);
    assert.deepEqual(await inTasks('fresh_app', 'ls /db; echo end'), ['h1 end']);
  });
});
