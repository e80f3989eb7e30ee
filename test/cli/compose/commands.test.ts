/** Tests the subcommands of `shoal compose`, with the real Compose and a daemon with simulated containers. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: these are variables of compose files

import assert from 'node:assert/strict';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { ApiClient } from '../../../cli/client/api-client.ts';
import { ComposePlugin } from '../../../cli/commands/compose/compose-plugin.ts';
import type { ListedTask } from '../../../cli/output/task-table.ts';
import { realClock } from '../../../cli/runtime.ts';
import type { ListedVolume } from '../../../proto/api/volumes.ts';
import type { Service } from '../../../proto/objects/objects.ts';
import { testImage } from '../../manager/images/test-image.ts';
import { certificateFor } from '../../manager/routes/test-certificates.ts';
import { TestDaemon } from '../clusters/daemon.ts';
import { composeFolder, composeProgram, dockerFolder, needsCompose } from './plugin.ts';
import { HealthyProject, shoalCompose } from './project-folder.ts';

describe('shoal compose', function () {
  this.timeout(120_000);
  needsCompose();
  let daemon: TestDaemon;
  let client: ApiClient;
  let project: HealthyProject;

  before(async () => {
    daemon = await TestDaemon.start('node-1');
    await daemon.out('swarm', 'init');
    client = new ApiClient({ kind: 'unix', path: daemon.socket });
  });
  afterEach(() => project?.remove());
  after(() => daemon?.destroy());

  const compose = (line: string, env = {}) => shoalCompose(daemon.socket, project.path, line.split(' '), env);

  async function out(line: string): Promise<string> {
    const { status, stdout, stderr } = await compose(line);
    assert.equal(status, 0, `${line}: ${stdout}\n${stderr}`);
    return stdout.trim();
  }

  async function failure(line: string, env = {}): Promise<string> {
    const { status, stderr } = await compose(line, env);
    assert.notEqual(status, 0, line);
    return stderr;
  }

  async function names(path: '/services' | '/swarm/volumes', stack: string): Promise<string[]> {
    const all = await client.get<(Service | ListedVolume)[]>(path);
    return all
      .map((one) => ('Spec' in one ? one.Spec.Name : one.Name))
      .filter((name) => name.startsWith(`${stack}_`))
      .sort();
  }

  async function starts(service: string): Promise<number> {
    return (await client.get<ListedTask[]>('/tasks', { filters: JSON.stringify({ service: [service] }) }))
      .length;
  }

  it('deploys a directory with .env and an override file as planned, and keeps secrets out of the stored source', async () => {
    project = new HealthyProject('My.Shop', {
      '.env': 'WORD="from env"\nTOKEN="hunter2\nA=b"\n',
      'key.txt': 'hunter3',
      'compose.yaml': {
        services: {
          web: { image: 'web', environment: { WORD: '${WORD:-default}' }, secrets: ['token', 'key'] },
        },
        secrets: { token: { environment: 'TOKEN' }, key: { file: 'key.txt' } },
      },
      'compose.override.yaml': { services: { web: { environment: { MORE: '1' } } } },
    });
    const plan = await compose('up --dry-run');
    const version = /this command with (--plan-version \S+) instead of --dry-run/.exec(plan.stdout)?.[1];
    assert.deepEqual([plan.stderr, await names('/services', 'myshop')], ['', []]);
    assert.match(await failure(`up -d --scale web=2 ${version}`), /plan/);
    assert.match(await out(`up -d ${version}`), /Creating service myshop_web/);
    const { Spec } = await client.get<Service>('/services/myshop_web');
    assert.deepEqual(Spec.TaskTemplate.ContainerSpec.Env, ['MORE=1', 'WORD=from env']);
    assert.doesNotMatch(JSON.stringify(await client.get('/stacks/myshop')) + plan.stdout, /hunter/);
    assert.equal(await out('up -d'), 'Nothing to change.');
  });

  it('deploys a secret and a config that are referenced only by the labels of routes', async () => {
    const { chain, key } = certificateFor(['a.example.com']);
    const page = { 'shoal.route.error-page': 'sorry' };
    const labels = { 'shoal.route': 'a.example.com=80', 'shoal.route.certificate': 'tls', ...page };
    project = new HealthyProject('site', {
      'tls.pem': chain + key,
      'compose.yaml': {
        services: { web: { image: 'web', deploy: { labels } } },
        secrets: { tls: { file: 'tls.pem' }, unused: { file: 'tls.pem' } },
        configs: { sorry: { content: '<h1>Back soon</h1>' }, unused: { content: 'x' } },
      },
    });
    const plan = await out('up --dry-run');
    assert.deepEqual(new Set(plan.match(/site_(tls|sorry|unused)/g)), new Set(['site_tls', 'site_sorry']));
  });

  it('reads variables and finds the project directory as Compose does', async () => {
    project = new HealthyProject('found', {
      '.env': "COMPOSE_FILE=sub/a.yml\nKEY='a$b\nC=d'\nEMPTY=",
      'sub/a.yml': {},
      'compose.yml': {},
      'deep/file': '',
    });
    const [cwd, { PATH }] = [process.cwd(), process.env];
    try {
      process.env.PATH = composeFolder;
      process.chdir(project.path);
      const plugin = new ComposePlugin(
        { client: () => assert.fail('it needs no daemon'), clock: realClock },
        {},
      );
      assert.equal(await plugin.directory(), join(project.path, 'sub'));
      assert.deepEqual(await plugin.variables(await plugin.directory(), ['KEY', 'EMPTY', 'UNSET']), {
        KEY: 'a$b\nC=d',
        EMPTY: '',
      });
      process.chdir('deep');
      assert.equal(await plugin.directory(), project.path);
    } finally {
      process.chdir(cwd);
      process.env.PATH = PATH;
    }
  });

  it('changes only the named services, and removes only orphans', async () => {
    const services = {
      db: { image: 'db' },
      web: { image: 'web', links: ['db:sql'] },
      debug: { image: 'debug', profiles: ['debug'] },
    };
    project = new HealthyProject('parts', {
      'compose.yaml': { services: { ...services, old: { image: 'old' } } },
    });
    await out('up -d db');
    assert.deepEqual(await names('/services', 'parts'), ['parts_db']);
    assert.doesNotMatch(await out('--profile debug up -d'), /Updating/);
    project.write('compose.yaml', { services });
    assert.match(
      await out('up -d --force-recreate web'),
      /^Updating service parts_web\n +ForceUpdate: .* → 1$/,
    );
    assert.deepEqual([await starts('parts_web'), await starts('parts_db')], [2, 1]);
    assert.equal(await out('up -d --no-deps --remove-orphans web'), 'Removing service parts_old');
    await daemon.out('stack', 'rollback', '-d', '--to', '3', 'parts');
    assert.equal((await names('/services', 'parts')).length, 4);
    project.write('compose.yaml', { services: { ...services, web: { image: 'web:2' } } });
    assert.equal(await out('up -d --no-recreate'), 'Nothing to change.');
    const unreadable = { ...services.debug, env_file: 'missing.env' };
    project.write('compose.yaml', { services: { ...services, debug: unreadable } });
    assert.match(
      await failure('down --remove-orphans'),
      /--remove-orphans needs the services of all profiles/,
    );
    assert.equal((await names('/services', 'parts')).length, 4);
    project.write('compose.yaml', { services });
    await out('down --remove-orphans');
    assert.deepEqual(await names('/services', 'parts'), ['parts_debug']);
    assert.match(await out('-p parts down'), /Removing network parts_default/);
  });

  it('adds a history entry for selected services only if one changes, and stores the source of all services', async () => {
    const services = (version: string) => ({
      backup: { image: 'missing:1', profiles: ['tools'], networks: ['own'] },
      db: { image: 'db', environment: { VERSION: version } },
      web: { image: 'missing:1', scale: 0, environment: { VERSION: version }, depends_on: ['db'] },
    });
    const file = (version: string) => ({ services: services(version), networks: { own: {} } });
    const entries = async () => (await client.get<unknown[]>('/stacks/hist/history')).length;
    const source = async () => (await client.get<{ Source: string }>('/stacks/hist')).Source;
    project = new HealthyProject('hist', { 'compose.yaml': file('one') });
    await out('up -d');
    const first = await source();
    // The deploy comes before the container, which fails here because a simulated one can't be attached to.
    for (const line of ['run backup', 'run web']) assert.match(await failure(line), /can't start/);
    for (const line of ['up -d db', 'up -d --no-deps web', 'up -d']) await out(line);
    assert.deepEqual([await entries(), await source()], [1, first]);

    project.write('compose.yaml', file('two'));
    await failure('run web');
    assert.deepEqual([await entries(), await source()], [1, first]);
    await out('up -d db');
    assert.deepEqual([await entries(), await source()], [2, first.replace('VERSION: one', 'VERSION: two')]);
    await out('up -d --no-deps web');
    await out('up -d');
    assert.deepEqual(
      [await entries(), await source()],
      [3, first.replaceAll('VERSION: one', 'VERSION: two')],
    );
    await daemon.out('stack', 'rollback', '-d', '--to', '1', 'hist');
    assert.equal(await source(), first);
  });

  it('starts exited services again, and shows replicas in ps and exec', async () => {
    const depends_on = { migrate: { condition: 'service_completed_successfully' } };
    project = new HealthyProject('runs', {
      'compose.yaml': {
        services: {
          migrate: { image: 'job:exit-0' },
          once: { image: 'job:exit-0', command: 'echo ran' },
          'web.app': { image: 'web', depends_on },
        },
      },
    });
    for (const _ of [1, 2]) await out('up --wait --scale web.app=2');
    assert.deepEqual(await Promise.all(['runs_migrate', 'runs_once', 'runs_web-app'].map(starts)), [2, 1, 2]);
    assert.equal(await out('logs --no-log-prefix once'), 'ran\nran');
    assert.equal(await out('-p runs logs --no-color --tail 1'), 'once-1     | ran');
    assert.deepEqual((await out('ps -a --format {{.Service}},{{.State}},{{.Node}}')).split('\n'), [
      'migrate,exited,node-1',
      'once,exited,node-1',
      'web.app,running,node-1',
      'web.app,running,node-1',
    ]);
    assert.equal(await out('-p runs ps --services'), 'web.app');
    assert.equal(await out('-p runs exec -T --index 2 web.app echo -d --detach=maybe'), '-d --detach=maybe');
    assert.equal((await compose('-p runs exec -it web.app exit 7')).status, 7);
    assert.match(await failure('-p runs exec migrate echo'), /service migrate is not running/);
    assert.match(
      await failure('-f compose.yaml -p runs logs nope'),
      /`shoal compose -f compose.yaml -p runs ps --all`/,
    );
    assert.match(await failure('-p runs logs nope'), /stack runs has no service nope/);
    project.write('compose.yaml', { services: { migrate: { image: 'web', restart: 'always' } } });
    assert.match(
      await failure('up -d'),
      /from replicated-job to replicated: run `shoal compose down migrate`/,
    );
  });

  it('start repeats a job, and no command waits for a dependency that is stopped or removed', async () => {
    const depends_on = {
      migrate: { condition: 'service_completed_successfully' },
      db: { condition: 'service_started' },
    };
    const services = {
      db: { image: 'web' },
      migrate: { image: 'job:exit-0' },
      app: { image: 'web', depends_on },
    };
    project = new HealthyProject('needs', { 'compose.yaml': { services } });
    for (const line of ['up -d', 'stop', 'start']) await out(line);
    assert.equal(await starts('needs_migrate'), 2);
    await out('down db');
    await out('restart app');
    assert.match(await failure('start app'), /app depends on db, which is not deployed.*up -d app/);
    for (const line of ['up -d app', 'stop', 'up -d --no-deps app']) await out(line);
    assert.equal(await out('ps --services'), 'app');
    await out('start db');
    assert.match(await out('stop app db'), /needs_app\n.*needs_db$/);
  });

  it('restart ignores a broken dependency, and start fails for it', async () => {
    const services = {
      migrate: { image: 'job:exit-0' },
      api: { image: 'web', depends_on: { migrate: { condition: 'service_completed_successfully' } } },
      web: { image: 'web', depends_on: ['api'] },
    };
    project = new HealthyProject('behind', { 'compose.yaml': { services } });
    await out('up -d');
    project.write('compose.yaml', { services: { ...services, migrate: { image: 'job:exit-3' } } });
    assert.match(await failure('up --wait --no-rollback-on-failure migrate'), /exit \(3\)/);
    for (const line of ['restart api', 'stop api', 'restart api']) await out(line);
    assert.equal(await out('ps --services'), 'api\nweb');
    await out('stop api');
    assert.match(await failure('start api'), /Error: service migrate: .*exit \(3\)/);
  });

  it('`restart: true` restarts a service after its dependency was restarted or replaced', async () => {
    const logging = { image: 'web', command: 'echo up' };
    const services = {
      db: { image: 'db' },
      app: { ...logging, depends_on: { db: { condition: 'service_healthy', restart: true } } },
      other: { ...logging, depends_on: ['db'] },
    };
    project = new HealthyProject('follows', { 'compose.yaml': { services } });
    const startsOf = async (name: string) => (await out(`logs ${name}`)).split('\n').length;
    for (const line of ['up -d', 'up -d', 'restart --no-deps db', 'restart db']) await out(line);
    assert.deepEqual([await startsOf('app'), await startsOf('other')], [2, 1]);
    project.write('compose.yaml', { services: { ...services, db: { image: 'db:2' } } });
    await out('up -d');
    assert.deepEqual([await startsOf('app'), await startsOf('other')], [3, 1]);
    assert.equal(await starts('follows_app'), 1);
  });

  it('fails instead of waiting for a service that will never start', async () => {
    const depends_on = { migrate: { condition: 'service_completed_successfully' } };
    project = new HealthyProject('fails', {
      'compose.yaml': {
        services: {
          app: { image: 'web', depends_on },
          migrate: { image: 'job:exit-3' },
          missing: { image: 'missing:1', restart: 'always' },
          huge: { image: 'web', mem_reservation: '9000g' },
        },
      },
    });
    assert.match(await failure('up -d app'), /Error: service migrate: .*exit \(3\)/);
    assert.match(await failure('up -d missing'), /Error: service missing: .*missing:1/);
    assert.match(
      await failure('up --wait --wait-timeout 1 huge'),
      /not ready after 1 s.*\n.*insufficient memory/,
    );
  });

  it('fails when an awaited dependency keeps crashing, and points to its logs', async () => {
    const db = { image: 'fail:exit-1', restart: 'unless-stopped', healthcheck: { test: 'true' } };
    const app = { image: 'web', depends_on: { db: { condition: 'service_healthy' } } };
    project = new HealthyProject('crashes', { 'compose.yaml': { services: { app, db } } });
    for (const line of ['up -d', 'run app']) {
      assert.match(
        await failure(line),
        /Error: service db: it keeps exiting .*exit \(1\).*\n.*\n.*shoal compose logs db/,
      );
      await out('down');
    }
  });

  it('reads an env_file when it is called from another directory', async () => {
    project = new HealthyProject('far', {
      'p/compose.yaml': { services: { web: { image: 'web:${TAG}', env_file: 'app.env' } } },
      'p/app.env': 'A=1',
      'p/sub/tags.env': 'TAG=7',
    });
    for (const [cwd, flags, env] of [
      ['.', '-f p/compose.yaml --env-file p/sub/tags.env', {}],
      ['.', '--project-directory p', { TAG: '7' }],
      ['.', '-p far', { COMPOSE_FILE: 'p/compose.yaml', COMPOSE_ENV_FILES: 'p/sub/tags.env' }],
      ['p/sub', '--env-file tags.env', {}],
    ] as const) {
      const words = `${flags} up --dry-run --format json`.split(' ');
      const { stdout, stderr } = await shoalCompose(daemon.socket, join(project.path, cwd), words, env);
      assert.match(stdout, /_web/, `${flags}: ${stderr}`);
    }
  });

  it('up --volume-copies refuses a contradicting label, and warns of a service that is never replaced', async () => {
    const labels = { 'shoal.volume.copies': '1' };
    const services = {
      plain: { image: 'web', restart: 'no' },
      labelled: { image: 'web', deploy: { labels } },
      mounting: { image: 'web', volumes: ['data:/data'] },
    };
    project = new HealthyProject('copies', { 'compose.yaml': { services, volumes: { data: { labels } } } });
    const up = 'up --dry-run --volume-copies 2';
    for (const name of ['labelled', 'mounting'])
      assert.match(await failure(`${up} ${name}`), new RegExp(`contradicts the label .* copies_${name}`));
    assert.match((await compose(`${up} plain`)).stderr, /copies_plain stays stopped when its node fails/);
  });

  it('up --volume-copies 2 says what would not survive, and succeeds all the same', async () => {
    const db = { image: 'db', restart: 'always', volumes: ['data:/data'] };
    project = new HealthyProject('fragile', { 'compose.yaml': { services: { db }, volumes: { data: {} } } });
    const { status, stderr } = await compose('up -d --volume-copies 2');
    assert.equal(status, 0, stderr);
    assert.match(stderr, /Without node-1:\n.*no quorum\n {2}stay down: +fragile_db\n\n/);
    assert.match(stderr, /volume fragile_data has only one copy\n.*drbd-utils/);
    assert.doesNotMatch(stderr, /volume ls/);
    assert.doesNotMatch((await compose('up -d')).stderr, /Without/);
  });

  it('says that the Docker socket shows one node, unless the service is global', async () => {
    const watcher = { image: 'web', volumes: ['/var/run/docker.sock:/var/run/docker.sock'] };
    project = new HealthyProject('watch', {
      'compose.yaml': { services: { watcher, everywhere: { ...watcher, deploy: { mode: 'global' } } } },
    });
    const { stderr } = await compose('up --dry-run');
    assert.match(stderr, /watcher: the Docker socket shows only the containers of the task's own node/);
    assert.doesNotMatch(stderr, /everywhere/);
  });

  it('warns about published ports that won’t answer on IPv6 although the project asks for it', async () => {
    const web = (port: string | object, rest = {}) => ({ image: 'web', ports: [port], ...rest });
    const services = {
      web: web('8080:80'),
      both: { image: 'web', ports: ['0.0.0.0:8081:80', '[::]:8081:80'], networks: ['old'] },
      old: web('8082:80', { networks: ['old'] }),
      local: web('127.0.0.1:8083:80'),
      direct: web({ target: 80, published: '8084', mode: 'host' }),
      relayed: web('8085:80', { deploy: { labels: { 'shoal.ingress': 'proxy-protocol' } } }),
    };
    const networks = { default: { enable_ipv6: true }, old: {} };
    project = new HealthyProject('six', { 'compose.yaml': { services, networks } });
    const { status, stderr } = await compose('up --dry-run');
    assert.equal(status, 0, stderr);
    assert.match(stderr, /^both, web: published ports won't answer on IPv6/m);
  });

  it('down -v removes only the volumes that Compose would remove, and only after confirmation', async () => {
    project = new HealthyProject('data', {
      'compose.yaml': {
        services: { db: { image: 'db', volumes: ['own:/a', 'theirs:/b', '/anonymous', './files:/c'] } },
        volumes: { own: {}, theirs: { external: true, name: 'data_theirs' } },
      },
    });
    assert.match(await failure('up -d'), /no node has the external volume data_theirs/);
    await daemon.out('volume', 'assign', 'data_theirs', 'node-1', '--empty');
    await out('up -d');
    const all = await names('/swarm/volumes', 'data');
    assert.match(await failure('down -v'), /data_db\.anonymous\.1 \(on node-1.*data_own .*add --yes/s);
    assert.deepEqual(await names('/services', 'data'), ['data_db']);
    await out('down');
    assert.deepEqual(await names('/swarm/volumes', 'data'), all);
    await out('down -v --yes');
    assert.deepEqual(
      await names('/swarm/volumes', 'data'),
      all.filter((name) => !/own|anonymous/.test(name)),
    );
    assert.equal(all.length, 4);

    // The cluster has no record of a volume whose only writer is a service with several replicas.
    project.write('compose.yaml', {
      services: { web: { image: 'web', scale: 2, volumes: ['shared:/a'] } },
      volumes: { shared: {} },
    });
    await out('up --wait');
    assert.match(await out('down -v --yes'), /Removing volume data_shared/);
    await assert.rejects(client.get('/swarm/volumes/data_shared'), { code: 'not-found' });
    assert.doesNotMatch(await daemon.out('volume', 'ls', '-q'), /slot:data_web/);
  });

  it('pulls an image to find its declared volume (but not for a plan), names the volume, and removes it with down -v', async () => {
    const services = {
      db: { image: 'stateful:1' },
      db_copy: { image: 'stateful:1' },
      cache: { image: 'stateful:1', tmpfs: ['/data'] },
    };
    project = new HealthyProject('declared', { 'compose.yaml': { services } });
    for (const _ of [1, 2])
      assert.equal((await compose('up --dry-run')).stderr.match(/no node has stateful:1 yet/g)?.length, 1);
    assert.match(
      (await compose('up -d')).stderr,
      /db: its image declares \/data as a volume.* declared_db.data.N/,
    );
    const volumes = ['declared_db.data.1', 'declared_db_copy.data.1'];
    assert.deepEqual(await names('/swarm/volumes', 'declared'), volumes);
    assert.equal(await out('up -d'), 'Nothing to change.');
    project.write('compose.yaml', { services: { ...services, db: { ...services.db, volumes: ['/data'] } } });
    assert.equal(await out('up -d'), 'Nothing to change.');
    project.write('compose.yaml', { services });
    await out('down');
    await out('down -v --yes db');
    assert.deepEqual(await names('/swarm/volumes', 'declared'), volumes.slice(1));
  });

  it('up warns when the stop grace period is longer than requests wait', async () => {
    const web = {
      image: 'web',
      stop_grace_period: '70s',
      deploy: { labels: { 'shoal.route': 'slow.example.com=80' }, update_config: { order: 'stop-first' } },
    };
    project = new HealthyProject('slow', { 'compose.yaml': { services: { web } } });
    // No node of this cluster can run a task with routes.
    assert.match(await failure('up -d --wait-timeout 1'), /service slow_web: an update can fail requests/);
    await out('down');
  });

  it('up -V removes nothing when the managers refuse the deploy', async () => {
    const app = { image: 'app', volumes: ['/cache'] };
    project = new HealthyProject('renewed', { 'compose.yaml': { services: { app } } });
    await out('up -d');
    const idOf = async () => (await client.get<Service>('/services/renewed_app')).ID;
    const first = await idOf();
    const labels = { 'shoal.route': 'b.example.com=80', 'shoal.route.certificate': 'missing' };
    project.write('compose.yaml', { services: { app: { ...app, deploy: { labels } } } });
    assert.match(await failure('up -d -V --yes'), /secret missing not found/);
    assert.deepEqual(
      [await idOf(), await names('/swarm/volumes', 'renewed')],
      [first, ['renewed_app.cache.1']],
    );
    project.write('compose.yaml', { services: { app } });
    assert.match(await out('up -d -V --yes'), /Removing volume renewed_app.cache.1/);
    assert.equal(await idOf(), first);
  });

  it('up keeps the mark of `pull` until it has found a digest', async () => {
    project = new HealthyProject('marked', { 'compose.yaml': { services: { app: { image: 'app' } } } });
    await out('up -d');
    await client.post('/services/marked_app/next-image', undefined, { step: 'pull' });
    const markOf = async () => (await client.get<Service>('/services/marked_app')).NextImage;
    // The simulated engine can't look up images.
    await out('up -d');
    assert.equal(await markOf(), 'pull');
    project.write('compose.yaml', { services: { app: { image: `app@sha256:${'1'.repeat(64)}` } } });
    await out('up -d');
    assert.equal(await markOf(), undefined);
  });

  it('queries the manager for the declared volumes of an image that the cluster stores', async () => {
    const { config, blobs } = testImage('layer');
    for (const [digest, bytes] of blobs)
      await client.put(`/swarm/images/blobs/${digest}`, bytes, { size: String(bytes.length) });
    await client.post('/swarm/images', { Name: 'own-db', Config: config, IsTagged: true });
    project = new HealthyProject('kept', { 'compose.yaml': { services: { db: { image: 'own-db' } } } });
    await out('up -d');
    assert.deepEqual(await names('/swarm/volumes', 'kept'), ['kept_db.data.1']);
    assert.equal(await out('up -d'), 'Nothing to change.');
  });

  it('finds Compose as a plugin of the docker CLI, or says how to install it', async () => {
    project = new HealthyProject('plugin', {
      'compose.yaml': { services: { web: { image: '${IMAGE:?set it}' } } },
    });
    assert.match(await failure('up', { PATH: project.path }), /needs Docker Compose.*docker-compose-plugin/);
    mkdirSync(join(project.path, 'cli-plugins'));
    symlinkSync(composeProgram, join(project.path, 'cli-plugins/docker-compose'));
    const env = { PATH: dockerFolder, DOCKER_CONFIG: project.path };
    assert.match(await failure('up', env), /can't read the project: .*IMAGE is missing a value: set it/);
    project.write('.env', 'PASSWORD="hunter2\n');
    assert.match(await failure('up'), /\.env: line \d: unterminated quoted value\n$/);
    assert.match(await failure('up --watch'), /--watch is not supported: run `shoal compose up --build`/);
  });
});
