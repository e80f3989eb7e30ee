/** Tests the commands of `shoal compose` that act on only some services, with the real Compose and simulated containers. */
import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { promisify } from 'node:util';
import { programs, TestDaemon } from '../clusters/daemon.ts';
import { composeFolder, needsCompose } from './plugin.ts';
import { HealthyProject, shoalCompose } from './project-folder.ts';

describe('shoal compose: some services of a project', function () {
  this.timeout(120_000);
  needsCompose();
  let daemon: TestDaemon;
  let project: HealthyProject;

  before(async () => {
    daemon = await TestDaemon.start('node-1');
    await daemon.out('swarm', 'init');
  });
  afterEach(() => project?.remove());
  after(() => daemon?.destroy());

  const compose = (line: string) => shoalCompose(daemon.socket, project.path, line.split(' '));

  async function out(line: string): Promise<string> {
    const { status, stdout, stderr } = await compose(line);
    assert.equal(status, 0, `${line}: ${stdout}\n${stderr}`);
    return stdout.trim();
  }

  async function failure(line: string): Promise<string> {
    const { status, stderr } = await compose(line);
    assert.notEqual(status, 0, line);
    return stderr;
  }

  it('restart and start say that only up sends a changed file', async () => {
    const services = { app: { image: 'web', volumes: ['./app.conf:/app.conf:ro'] }, other: { image: 'web' } };
    project = new HealthyProject('edited', { 'compose.yaml': { services }, 'app.conf': 'one' });
    const warning = /mounted files of app have changed.*: shoal compose up -d app$/m;
    const warns = async (line: string) => warning.test((await compose(line)).stderr);
    await out('up -d');
    assert.equal(await warns('restart'), false);
    project.write('app.conf', 'two');
    assert.deepEqual([await warns('restart'), await warns('restart other')], [true, false]);
    assert.match((await compose('-p edited restart')).stderr, /mounted files of app have changed/);
    await out('stop');
    assert.equal(await warns('start'), true);
    await out('up -d app');
    assert.equal(await warns('restart'), false);
  });

  it('up and rollback wait for every replica when a service returns to an earlier image', async () => {
    const slowly = { delay: '500ms', monitor: '100ms' };
    const deploy = { replicas: 2, update_config: slowly, rollback_config: slowly };
    const images = () =>
      daemon.out('service', 'ps', '-f', 'desired-state=running', '--format', '{{.Image}}', 'back_app');
    project = new HealthyProject('back', {});
    for (const image of ['web:1', 'web:2', 'web:1']) {
      project.write('compose.yaml', { services: { app: { image, deploy } } });
      await out('up -d');
      assert.equal(await images(), `${image}\n${image}`);
    }
    await daemon.out('service', 'rollback', 'back_app');
    assert.equal(await images(), 'web:2\nweb:2');
  });

  it('a file that loses :ro replaces the containers once', async () => {
    const fileWith = (mode: string) => ({
      services: {
        web: { image: 'web', volumes: [`./a.ini:/a.ini${mode}`] },
      },
    });
    project = new HealthyProject('running', { 'compose.yaml': fileWith(':ro'), 'a.ini': 'a=1' });
    await out('up -d');
    project.write('compose.yaml', fileWith(''));
    assert.match(await out('up --dry-run'), /restarts running_web/);
    await out('up -d');
    assert.equal(await out('up -d'), 'Nothing to change.');
  });

  it('reads an env file and an override file from pipes', async () => {
    const services = { web: { image: 'web', environment: ['DB=$DB', 'TOKEN'] } };
    const more = { services: { extra: { image: 'web' } } };
    project = new HealthyProject('piped', {
      'compose.yaml': { services },
      'more.yaml': more,
      '.env': 'TOKEN=unused',
      'a.env': 'A=real',
    });
    const bash = async (words: string, nodeFlags = '--') => {
      const line = `${process.execPath} ${nodeFlags} ${programs}/shoal.js -H unix://${daemon.socket} compose ${words}`;
      const options = { cwd: project.path, env: { PATH: `${composeFolder}:${process.env.PATH}` } };
      const { stdout, stderr } = await promisify(execFile)('bash', ['--norc', '-c', line], options);
      return stdout + stderr;
    };
    const flags = `--env-file a.env --env-file <(echo 'DB=$A') -f compose.yaml -f <(cat more.yaml)`;
    await bash(`${flags} up -d`);
    const spec = await daemon.out('service', 'inspect', 'piped_web');
    assert.match(spec, /"DB=real"/);
    assert.doesNotMatch(spec, /unused/);
    assert.match(await bash(`${flags} up -d --remove-orphans`), /Nothing to change/);
    assert.match(await bash(`-p piped --env-file <(echo DB=real) config`), /DB: real/);
    // Without `--`, a pipe is either refused or read, depending on the version of Node.js.
    const direct = await bash('--env-file <(echo DB=real) config', '').catch(({ stderr }) => stderr);
    assert.match(direct, /is an empty pipe.*node -- |DB: real/);
  });

  it('run keeps the replicas of a dependency on one node if they share its volume', async () => {
    const web = { image: 'web', scale: 2, volumes: ['data:/data'] };
    const job = { image: 'job:exit-0', volumes: ['data:/data'], depends_on: ['web'] };
    project = new HealthyProject('once', {
      'compose.yaml': { services: { web, job }, volumes: { data: {} } },
    });
    assert.match(
      (await compose('run -T job')).stderr,
      /job, web: stay on node node-1, with volume once_data/,
    );
  });

  it('run starts what is missing or stopped, and changes no deployed service', async () => {
    const fileWith = (db: object, more = {}) => ({
      services: {
        db: { volumes: ['./db.conf:/db.conf:ro'], ...db },
        ...more,
        tool: { image: 'job:exit-0', depends_on: ['db', 'site', ...Object.keys(more)] },
        site: { image: 'web', scale: 0, labels: { 'shoal.route': 'site.example=80 passwords=staff' } },
      },
      secrets: { staff: { file: 'staff.txt' } },
    });
    const login = (name: string) => `${name}:$2y$05$${'a'.repeat(53)}\n`;
    const files = { 'db.conf': 'new', 'staff.txt': login('ann') };
    project = new HealthyProject('behind', {
      'compose.yaml': fileWith({ image: 'db:17', scale: 2 }),
      ...files,
    });
    await out('up -d');
    assert.doesNotMatch((await compose('run -T tool')).stderr, /differ/);
    const deployed = async () => [
      await daemon.out('service', 'inspect', '--format', '{{json .Spec}}', 'behind_db'),
      await daemon.out('secret', 'inspect', '--format', '{{.ID}}', 'behind_staff'),
    ];
    const before = await deployed();
    project.write('compose.yaml', fileWith({ image: 'db:16' }, { cache: { image: 'web' } }));
    project.write('db.conf', 'old');
    project.write('staff.txt', login('former'));
    const { stderr } = await compose('run -T tool');
    assert.match(stderr, /Creating service behind_cache/);
    assert.match(stderr, /files differ from the deployed db, .* compose up --dry-run db$/m);
    await out('stop db');
    assert.match((await compose('run -T tool')).stderr, /Starting service behind_db/);
    assert.deepEqual(await deployed(), before);
  });

  it('start succeeds if the files ask for no replica', async () => {
    const services = { app: { image: 'web', scale: 0 }, other: { image: 'web', deploy: { replicas: 0 } } };
    project = new HealthyProject('none', { 'compose.yaml': { services } });
    await out('up -d');
    await out('start');
  });

  it('start leaves a completed dependency alone that has left the files', async () => {
    const seed = { image: 'job:exit-0', command: 'echo seeded' };
    const depends_on = { seed: { condition: 'service_completed_successfully' } };
    project = new HealthyProject('left', { 'compose.yaml': { services: { seed } } });
    await out('up');
    project.write('compose.yaml', { services: { seed, app: { image: 'web', depends_on } } });
    await out('up -d');
    const runs = await out('logs seed');
    project.write('compose.yaml', { services: { app: { image: 'web' } } });
    await out('start');
    assert.equal(await out('-p left logs seed'), runs);
  });

  it('start warns of a service that is not deployed, and fails if none has a replica', async () => {
    const services = { app: { image: 'web' }, other: { image: 'web' } };
    project = new HealthyProject('partly', { 'compose.yaml': { services } });
    assert.match(await failure('start other'), /no such service to start/);
    await out('up -d --scale app=0 app');
    assert.match(await failure('start'), /all services of stack partly have 0 replicas/);
    await out('up -d app');
    const { status, stderr } = await compose('start other');
    assert.equal(status, 0);
    assert.match(stderr, /no such service to start/);
  });

  it('down names the command that removes orphans and the services of other profiles', async () => {
    const services = { app: { image: 'web' }, tool: { image: 'web', profiles: ['tools'] } };
    project = new HealthyProject('rest', {
      'compose.yaml': { services: { ...services, old: services.app } },
    });
    await out('--profile tools up -d');
    project.write('compose.yaml', { services });
    const { stderr } = await compose('down');
    const [, advice] = /keep running: old, tool\..* compose (.*)`/.exec(stderr) ?? assert.fail(stderr);
    await out(advice!.replaceAll("'", ''));
    assert.doesNotMatch(await daemon.out('service', 'ls'), /rest_/);
  });

  it('up sends a changed file only to the services that it deploys', async () => {
    const app = { image: 'web', volumes: ['./app.conf:/app.conf:ro'], secrets: ['key'] };
    const file = { services: { app, other: app }, secrets: { key: { file: 'key.txt' } } };
    project = new HealthyProject('shared', { 'compose.yaml': file, 'app.conf': 'one', 'key.txt': 'one' });
    await out('up -d');
    for (const name of ['app.conf', 'key.txt']) project.write(name, 'two');
    assert.doesNotMatch(await out('up --dry-run app'), /update service shared_other/);
    assert.doesNotMatch(await out('up -d --no-recreate'), /Updating service/);
    assert.deepEqual((await out('up -d app')).match(/Updating service .*/g), ['Updating service shared_app']);
    assert.match((await compose('restart')).stderr, /mounted files of other have changed/);
    assert.deepEqual((await out('up -d')).match(/Updating service .*/g), ['Updating service shared_other']);
    project.write('app.conf', 'three');
    await out('stop app');
    const { stdout, stderr } = await compose('up -d --no-recreate');
    assert.doesNotMatch(stdout, /Updating service/);
    assert.match(stderr, /mounted files of app, other have changed/);
  });
});
