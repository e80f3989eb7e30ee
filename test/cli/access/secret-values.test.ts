/** Puts a marked value into every field that may hold a password, lets programs print it and fail, and searches all outputs for the mark. */
// biome-ignore-all lint/suspicious/noTemplateCurlyInString: these are variables of compose files
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import https from 'node:https';
import { join } from 'node:path';
import type { Command } from 'commander';
import { makeProgram } from '../../../cli/commands/commands.ts';
import { requestRights } from '../../../manager/api/access/request-rights.ts';
import { library as fakeTime } from '../../lab/fault-run/daemons.ts';
import { startReceiver } from '../../manager/notifications/examples.ts';
import { runWarm } from '../../warm-client/warm-client.ts';
import { freePort, TestDaemon, waitFor } from '../clusters/daemon.ts';
import { composeFolder, needsCompose } from '../compose/plugin.ts';
import { ProjectFolder } from '../compose/project-folder.ts';

const mark = 'marked7f3a9c';
/** Each value has the mark in base64 too, because its length is a multiple of three and it comes first. */
const marks = new RegExp(`.{0,80}(${mark}|${btoa(mark)}).{0,20}`, 'g');
/** What a program or a health check has printed. A command that is shown as JSON has no space between these words. */
const printed = new RegExp(`(?<!echo )(logged|checked) ${mark}`, 'g');

const unhealthy = { test: ['CMD', 'echo', 'checked', '${PASSWORD}'] };
const services = {
  cache: {
    image: 'redis',
    restart: 'always',
    entrypoint: ['env', 'AUTH=${PASSWORD}'],
    command: 'redis-server --requirepass ${PASSWORD}',
    environment: { PASSWORD: '${PASSWORD}' },
    healthcheck: { test: 'redis-cli -a ${PASSWORD} ping' },
    logging: { driver: 'json-file', options: { tag: '${PASSWORD}' } },
    deploy: {
      labels: {
        'shoal.backup.dump': 'PGPASSWORD=${PASSWORD} pg_dump shop',
        'shoal.backup.load': 'PGPASSWORD=${PASSWORD} psql shop',
        'shoal.hooks': '{"pre_stop":[{"command":["flush"],"environment":["KEY=${PASSWORD}"]}]}',
        'shoal.backup.dump-of': '/data',
      },
    },
    networks: { default: { driver_opts: { token: '${PASSWORD}' } } },
    volumes: ['data:/data', 'share:/share'],
    secrets: ['key'],
    configs: ['settings'],
  },
  web: {
    image: 'web',
    command: ['echo', 'logged', '${PASSWORD}'],
    healthcheck: unhealthy,
    labels: { 'shoal.simulated.health': '${HEALTH}' },
  },
};
const project = {
  services,
  volumes: { data: {}, share: { driver_opts: { type: 'cifs', device: '//nas/a', o: 'user=${SHARE}' } } },
  secrets: { key: { environment: 'PASSWORD' } },
  configs: { settings: { environment: 'PASSWORD' } },
};
/** Unlike a project's container, the task of a stack ends when its health check fails. */
const quick = { restart_policy: { delay: '100ms' }, update_config: { monitor: '1s' } };
const stack = { services: { api: { ...services.web, deploy: quick } } };

/** These commands only read the caller's own files, work on the caller's machine or another cluster, or never end. */
const notAboutTheCluster =
  /^(setup|context|import|dashboard|completion|__complete|swarm (init|join|leave|unlock)$|node reboot|service forward|(stack|compose) config|compose (build|pull|stats)|image (push|build|pull)|backup (inspect|verify|restore))/;
/** The outputs that may quote a task's log or its health check. All their readers may read that log. */
const quotingOutputs =
  /^(GET \/(tasks|containers|services\/:id\/(logs|why)|stacks\/:name\/logs|swarm\/(overview|progress))|(service|task) why|(service|stack|node|compose) ps|(service|compose) logs)\b/;

function leavesOf(command: Command, path: readonly string[] = []): { name: string; command: Command }[] {
  if (command.commands.length === 0) return [{ name: path.join(' '), command }];
  return command.commands.flatMap((below) => leavesOf(below, [...path, below.name()]));
}

describe('a marked value in a project', function () {
  this.timeout(120_000);
  needsCompose();
  let daemon: TestDaemon;
  let folder: ProjectFolder;
  let receiver: Awaited<ReturnType<typeof startReceiver>>;
  let port: number;
  /** What the deploys have printed. */
  let deploys: Record<'changed' | 'failed' | 'updated', string>;
  /** The objects that stand in for the parameters of commands and paths. */
  let objects: Record<string, readonly string[]>;

  const file = (name: string) => join(folder.path, name);
  const flags = () => ['--host', `tcp://127.0.0.1:${port}`, '--audit-log', file('audit.log')];
  const variables = (version: number, HEALTH = 'healthy') => ({
    PASSWORD: `${mark}-${version}`,
    SHARE: mark,
    HEALTH,
  });

  async function run(host: string, args: readonly string[], env: object = variables(9)): Promise<string> {
    const all = { PATH: composeFolder, NO_COLOR: '1', SHOAL_CERT_PATH: folder.path, ...env };
    const { status, stdout, stderr } = await runWarm(
      { args: ['-H', host, ...args], cwd: folder.path, env: all },
      30_000,
    );
    assert.notEqual(status, null, `${args.join(' ')} did not end`);
    return stdout + stderr;
  }
  const asAdmin = (line: string, env?: object) => run(`unix://${daemon.socket}`, line.split(' '), env);
  const asViewer = (line: string) => run(`tcp://127.0.0.1:${port}`, line.split(' '));

  /** Returns what has arrived within half a second, because some responses never end. */
  async function get(path: string): Promise<{ status: number | undefined; body: string }> {
    const [ca, cert, key] = ['ca', 'cert', 'key'].map((name) => readFileSync(file(`${name}.pem`)));
    const request = https.get({ host: '127.0.0.1', port, path, ca, cert, key, agent: false });
    const [response] = (await once(request, 'response')) as [IncomingMessage];
    let body = '';
    response.setEncoding('utf8').on('data', (chunk) => {
      body += chunk;
    });
    await once(response, 'end', { signal: AbortSignal.timeout(500) }).catch(() => request.destroy());
    return { status: response.statusCode, body };
  }

  function leaksIn(where: string, text: string): string[] {
    const unquoted = quotingOutputs.test(where) ? text.replace(printed, '') : text;
    return (unquoted.match(marks) ?? []).slice(0, 2).map((found) => `${where}: ${found}`);
  }

  async function leaksOf(shoal: typeof asViewer, lines: readonly string[]): Promise<string[]> {
    const leaks: string[] = [];
    const waiting = lines.values();
    const work = async () => {
      for (const line of waiting) leaks.push(...leaksIn(line, await shoal(line)));
    };
    await Promise.all([work(), work()]);
    return leaks;
  }

  async function startDaemon(): Promise<void> {
    port = await freePort();
    const clock = {
      LD_PRELOAD: fakeTime!,
      FAKETIME_TIMESTAMP_FILE: file('clock'),
      FAKETIME_DONT_FAKE_MONOTONIC: '1',
    };
    daemon = await TestDaemon.start('n1', flags(), fakeTime ? clock : {});
    await daemon.out('swarm', 'init');
    await daemon.out('user', 'create', 'watcher', '--role', 'view', '-o', file('watcher.tar'));
    execFileSync('tar', ['-xf', file('watcher.tar'), '-C', folder.path, '--strip-components=2', 'tls']);
  }

  async function failStack(): Promise<string> {
    await asAdmin('stack deploy -c stack.yaml app', variables(1));
    await asAdmin('stack deploy -d --no-rollback-on-failure -c stack.yaml app', variables(2, 'unhealthy'));
    return asAdmin('service update --force app_api');
  }

  async function failProject(): Promise<{ changed: string; failed: string }> {
    await asAdmin('compose up -d --wait', variables(1));
    const changed = await asAdmin('compose up -d --wait', variables(2));
    return { changed, failed: await asAdmin('compose up -d --wait', variables(3, 'unhealthy')) };
  }

  before(async () => {
    folder = new ProjectFolder('pw', { 'compose.yaml': project, 'stack.yaml': stack, clock: '+0s' });
    receiver = await startReceiver();
    await startDaemon();
    await daemon.shoalWith(mark, 'secret', 'create', 'dns', '-');
    const hook = [
      '--acme-dns-image',
      'hook',
      '--acme-dns-secret',
      'dns',
      '--acme-dns-command',
      `hook ${mark}`,
    ];
    await daemon.out('swarm', 'update', ...hook);
    await asAdmin(`service create -d --name typo --restart-condition none broken:1 PGPASSWORD=${mark} psql`);
    const [updated, ofProject] = await Promise.all([failStack(), failProject()]);
    deploys = { updated, ...ofProject };
    await daemon.shoalWith(`http://${receiver.host}/`, 'notify', 'add', '-');
    // A problem is announced once it is a minute old, and a manager reads its age only once.
    await daemon.end();
    folder.write('clock', '+120s');
    await daemon.run(flags());
    const service = ['pw_cache', 'pw_web', 'app_api', 'typo'];
    const lastTasks = service.map(async (name) =>
      (await daemon.out('service', 'ps', '-q', name)).split('\n'),
    );
    const task = (await Promise.all(lastTasks)).flatMap((ids) => ids.slice(0, 1));
    const others = { stack: ['pw', 'app'], node: ['n1'], network: ['pw_default'], volume: ['pw_data'] };
    objects = { service, task, container: task, secret: ['pw_key'], config: ['pw_settings'], ...others };
  });
  after(async () => {
    receiver?.close();
    await daemon?.destroy();
    folder?.remove();
  });

  it('is in no response to the role view', async () => {
    const query = '?stdout=1&stderr=1&since=1&stack=pw&insertDefaults=true';
    const leaks: string[] = [];
    for (const [request, right] of Object.entries(requestRights)) {
      if (right !== 'view' && right !== 'view-all') continue;
      const [method, pattern] = request.split(' ') as [string, string];
      assert.equal(method, 'GET', `${request} needs a body in this test`);
      const kind = /(\w+)s\/:/.exec(pattern)?.[1];
      for (const name of kind ? objects[kind]! : ['x']) {
        const path = pattern.replace(/[:*]\w+/, name);
        const { status, body } = await get(path + (/logs|events|progress/.test(path) ? query : ''));
        assert.ok(status !== 401 && status !== 403, `${request}: ${body}`);
        leaks.push(...leaksIn(request, body).slice(0, 1));
      }
    }
    assert.deepEqual(leaks, []);
  });

  it('is printed by no command of the role view', async () => {
    const lines = leavesOf(makeProgram()).flatMap(({ name, command }) => {
      if (notAboutTheCluster.test(name)) return [];
      const [first, ...others] = command.registeredArguments.filter(({ required }) => required);
      const noun = name.split(' ')[0]!;
      const names = !first ? [[]] : noun === 'compose' ? ['cache'] : (objects[noun] ?? ['x']);
      const offered = (...wanted: string[]) =>
        wanted.filter((flag) => command.options.some(({ long }) => long === flag));
      const verbose = offered('--pretty', '--no-trunc', '--show-values', '--all');
      const asJson = offered('--format').map((flag) => [flag, 'json']);
      // The commands that describe objects have --format. One object is enough for the others.
      return names
        .slice(0, asJson.length > 0 ? undefined : 1)
        .flatMap((object) =>
          [verbose, ...asJson].map((chosen) =>
            [name, chosen, object, others.map(() => 'x')].flat().join(' '),
          ),
        );
    });
    assert.match(await asViewer('service inspect pw_cache'), /PASSWORD=\(hidden\)/);
    assert.deepEqual(await leaksOf(asViewer, lines), []);
  });

  it('is in an admin’s plans and histories only with --show-values', async () => {
    const plans = [
      'compose up --dry-run --format json',
      'stack plan -c stack.yaml app',
      'service history pw_cache',
      'service history pw_cache --format json',
      'service history pw_cache --format {{.What}}',
      'service update --dry-run --args other --health-cmd other --log-opt tag=other pw_cache',
    ];
    const others = [
      'compose up --dry-run',
      'stack history pw',
      'stack history app --format json',
      'compose ls',
    ];
    assert.deepEqual(await leaksOf(asAdmin, [...plans, ...others]), []);
    assert.deepEqual(leaksIn('compose up', deploys.changed), []);
    assert.match(deploys.changed, /ContainerSpec.Env: ~PASSWORD/);
    for (const line of plans) assert.match(await asAdmin(`${line} --show-values`), new RegExp(mark), line);
  });

  it('is in no problem, audit record, metric or line of the daemon’s log', async () => {
    const metrics = await (await fetch(`http://127.0.0.1:${daemon.metricsPort}/metrics`)).text();
    const audit = readFileSync(file('audit.log'), 'utf8');
    assert.match(audit, /ContainerSpec.Args/);
    assert.match(await asAdmin('doctor'), /unhealthy container/);
    const leaks = Object.entries({ metrics, audit, log: daemon.log }).flatMap((pair) => leaksIn(...pair));
    leaks.push(
      ...(await leaksOf(asAdmin, ['doctor', 'doctor --format json', 'audit', 'audit --format json'])),
    );
    assert.deepEqual(leaks, []);
  });

  it('reaches the readers of a task’s log if the program or its health check prints it', async () => {
    assert.match(await asViewer('service logs pw_web'), new RegExp(`logged ${mark}`));
    const reason = new RegExp(`unhealthy container.*checked ${mark}`);
    for (const line of ['service ps --no-trunc app_api', 'service why app_api', 'service why pw_web'])
      assert.match(await asViewer(line), reason, line);
    assert.match(await asViewer('service why app_api'), new RegExp(`lines of failure .*\\n +logged ${mark}`));
    for (const output of [deploys.failed, deploys.updated]) {
      assert.match(output, reason);
      assert.deepEqual(leaksIn('a deploy', output.replace(printed, '')), []);
    }
  });

  it('is in no notification', async function () {
    if (!fakeTime) this.skip();
    const sent = () => receiver.requests.map(({ body }) => body).join('\n');
    const causes = [/stack pw was rolled back/, /"Name":"app_api"/, /starting container failed/];
    await waitFor('the problems to be announced', 90_000, async () =>
      causes.every((cause) => cause.test(sent())),
    );
    assert.deepEqual(leaksIn('notification', sent()), []);
  });
});
