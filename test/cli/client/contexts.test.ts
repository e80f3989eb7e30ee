/** Tests named clusters with real daemons: `prod` has three managers, and `staging` has one. */
import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { defaultSocket } from '../../../proto/engine/socket-paths.ts';
import { Terminal } from '../../lab/clients/terminal.ts';
import { runWarm } from '../../warm-client/warm-client.ts';
import { freePort, programs, TestDaemon, waitFor } from '../clusters/daemon.ts';
import { composeFolder, composeProgram, condaDockerFolder, dockerFolder } from '../compose/plugin.ts';
import { writeFiles } from '../compose/project-folder.ts';
import { browserMissing, launchBrowser, newPage, show, startDashboard } from '../dashboard/browser.ts';
import { StandInSsh, standInHost } from './stand-in-ssh.ts';

const urlOf = ({ socket }: TestDaemon) => `unix://${socket}`;
const shop = (image: string, more = {}) => ({ name: 'shop', services: { web: { image } }, ...more });
const dockers = ['/usr/bin', dockerFolder, condaDockerFolder]
  .map((one) => join(one, 'docker'))
  .filter(existsSync);

describe('cli: contexts', function () {
  this.timeout(120_000);
  const daemons: TestDaemon[] = [];
  let m1: TestDaemon;
  let m2: TestDaemon;
  let m3: TestDaemon;
  let staging: TestDaemon;
  let home: string;
  let ports: number[];

  const environment = () => ({ HOME: home, PATH: `${home}:${composeFolder}`, NO_COLOR: '1' });
  const shoal = (line: string, env = {}) =>
    runWarm({ args: line.split(' '), cwd: home, env: { ...environment(), ...env } }, 100_000);
  async function succeeds(line: string, env = {}) {
    const result = await shoal(line, env);
    assert.equal(result.status, 0, `${line}: ${result.stderr}`);
    return result;
  }
  const out = async (line: string, env = {}) => (await succeeds(line, env)).stdout.trim();
  async function failure(line: string, env = {}): Promise<string> {
    const { status, stderr } = await shoal(line, env);
    assert.equal(status, 1, `${line}: ${stderr}`);
    return stderr;
  }
  const nodeOf = (flags: string, env = {}) => out(`${flags} node ls --format {{.Hostname}}`.trim(), env);
  const imageIn = (daemon: TestDaemon) => daemon.out('service', 'ls', '--format', '{{.Image}}');
  const docker = (program: string, line: string) =>
    execFileSync(program, line.split(' '), { env: { HOME: home }, cwd: home, stdio: 'pipe' })
      .toString()
      .trim();
  const tcpFlags = (daemon: TestDaemon) => ['--host', `tcp://127.0.0.1:${ports[daemons.indexOf(daemon)]}`];
  const untilAllReachable = () =>
    waitFor('three managers', 60_000, async () => {
      const { stdout } = await m1.shoal('node', 'ls', '--format', '{{.ManagerStatus}}');
      return stdout.match(/Leader|Reachable/g)?.length === 3;
    });

  before(async function () {
    if (existsSync(defaultSocket)) this.skip();
    ports = [];
    for (const name of ['m1', 'm2', 'm3', 's1']) {
      daemons.push(await TestDaemon.create(name));
      ports.push(await freePort());
    }
    [m1, m2, m3, staging] = daemons as [TestDaemon, TestDaemon, TestDaemon, TestDaemon];
    await Promise.all(daemons.map((one) => one.run(tcpFlags(one))));
    await Promise.all([m3, staging].map((one) => one.out('swarm', 'init')));
    const token = await m3.out('swarm', 'join-token', '-q', 'manager');
    for (const one of [m1, m2]) await one.out('swarm', 'join', '--token', token, m3.address);
    await untilAllReachable();
  });
  beforeEach(async () => {
    home = mkdtempSync(join(tmpdir(), 'shoal-home-'));
    await out(`context create prod ${[m1, m2, m3].map(urlOf).join(' ')}`);
    await out('context use prod');
  });
  afterEach(() => home && rmSync(home, { recursive: true }));
  after(() => Promise.all(daemons.map((one) => one.destroy())));
  const addStaging = () => out(`context create staging ${urlOf(staging)}`);

  it('selects a cluster by flag, variable or "context use", and obeys an edited saved connection', async () => {
    await addStaging();
    assert.equal(await out('context ls --format {{.Name}}={{.Current}}'), 'prod=true\nstaging=false');
    assert.equal(await out('__complete -- --context s'), 'prod\nstaging');
    assert.equal(await nodeOf(''), 'm1\nm2\nm3');
    assert.equal(await nodeOf('--context staging', { SHOAL_HOST: urlOf(m1) }), 's1');
    assert.equal(await nodeOf('', { SHOAL_CONTEXT: 'staging' }), 's1');
    assert.match(await out('context ls', { SHOAL_CONTEXT: 'staging' }), /^staging +\*/m);
    assert.equal(await nodeOf('-c staging'), 's1');
    assert.match((await shoal('-c staging -c prod node ls')).stderr, /names both staging and prod/);
    assert.match((await shoal('node ls -c staging')).stderr, /belongs directly after "shoal"/);
    assert.match(await failure('node ls', { DOCKER_CONTEXT: 'staging' }), /only the docker CLI follows it/);
    assert.equal(await nodeOf('', { DOCKER_CONTEXT: 'prod' }), 'm1\nm2\nm3');
    assert.match((await shoal('service ls --context staging')).stderr, /belongs directly after "shoal"/);
    assert.match((await succeeds(`context create prod ${urlOf(m1)}`)).stderr, /no longer has unix:.*, unix:/);
    assert.equal(await nodeOf('', { SHOAL_HOST: urlOf(staging) }), 's1');
    assert.equal(await nodeOf(`-H ${urlOf(staging)}`, { SHOAL_CONTEXT: 'prod' }), 's1');
    assert.match(
      await failure(`--context prod -H ${urlOf(staging)} node ls`),
      /cluster staging, not to prod/,
    );
    assert.match(await failure('--context other node ls'), /context other not found/);
    assert.match(
      (await succeeds('context use prod', { SHOAL_CONTEXT: 'staging' })).stderr,
      /still go to staging/,
    );
    writeFileSync(join(home, '.shoal/host'), `${urlOf(staging)}\n`);
    assert.equal(await nodeOf(''), 's1');
    await out('context use prod');
    await out('context rm prod');
    assert.equal(await out('context ls -q'), 'staging');
    assert.ok(!existsSync(join(home, '.shoal/host')));
  });

  it('saves no context with a taken or invalid name, or with hosts of two clusters or of none', async () => {
    const before = await out('context ls');
    for (const [words, reason] of [
      [`create prod ${urlOf(staging)}`, /context prod names another cluster/],
      [`create default ${urlOf(m1)}`, /can't name a context/],
      [`create ../x ${urlOf(m1)}`, /can't name a context/],
      [`create both ${urlOf(m1)} ${urlOf(staging)}`, /belong to different clusters/],
      [`create none unix://${home}/none`, /nothing listens there.*no host has answered/s],
      ['import file .shoal/host', /can't import .shoal\/host/],
    ] as const)
      assert.match(await failure(`context ${words}`), reason);
    assert.equal(await out('context ls'), before);
  });

  for (const program of dockers) {
    it(`shares its contexts with ${program}, and leaves that program's own alone`, async () => {
      docker(program, 'context create engine --docker host=unix:///nowhere');
      const engine = docker(program, 'context inspect engine');
      assert.match(await failure(`context create engine ${urlOf(m1)}`), /docker CLI already has a context/);
      assert.match(await failure('context rm engine'), /names no Shoal cluster/);
      assert.equal(docker(program, 'context inspect engine'), engine);

      assert.equal(docker(program, '--context prod node ls --format {{.Hostname}}'), 'm1\nm2\nm3');
      docker(program, 'context update prod --description Ours');
      assert.equal(await out('context ls -q'), 'prod');
      await out(`context create prod ${urlOf(m2)}`);
      assert.match(docker(program, 'context inspect prod'), /"Description": "Ours"/);
      docker(program, 'context use prod');
      assert.match(await failure('context rm prod'), /docker context use default/);
      docker(program, 'context use default');

      // Over ssh, the docker CLI must ask for Shoal's socket, or refuse. It must never reach the engine.
      new StandInSsh(home, m1.socket);
      await out(`context create remote ${standInHost}`);
      writeFileSync(join(home, 'ssh'), `#!/bin/sh\necho "$*" >${home}/asked\n`);
      const { stderr } = spawnSync(program, ['--context', 'remote', 'node', 'ls'], { env: environment() });
      if (existsSync(join(home, 'asked')))
        assert.match(
          readFileSync(join(home, 'asked'), 'utf8'),
          /unix:\/\/\/run\/shoal\/shoal\.sock.* dial-stdio/,
        );
      else assert.match(`${docker(program, '--version')} ${stderr}`, /version 2[0-3]\..*extra path/s);
    });
  }

  it('imports and renews a user’s file for both clients, with further managers', async () => {
    await out('user create ci --role deploy --stack shop');
    await out(`context import ci ci.dockercontext ${tcpFlags(m2)[1]}`);
    assert.match(
      await failure('context import prod ci.dockercontext'),
      /with all rights: choose another name/,
    );
    await out('user renew ci -o new');
    await out('context import ci new');
    assert.match(await failure('context import ci ci.dockercontext'), /was not saved/);
    assert.equal(await nodeOf('--context ci'), 'm1\nm2\nm3');
    assert.match(await out('context ls'), new RegExp(`${tcpFlags(m1)[1]},${tcpFlags(m2)[1]}`));
    for (const program of dockers)
      assert.equal(docker(program, '--context ci node ls --format {{.Hostname}}'), 'm1\nm2\nm3');
  });

  it('names the cluster of each change and plan once the machine knows two', async () => {
    writeFiles(home, { 'one.yml': shop('nginx:1'), 'two.yml': shop('nginx:2') });
    const deploy = (file: string) => `stack deploy -d --resolve-image never -c ${file} shop`;
    assert.doesNotMatch((await succeeds(deploy('one.yml'))).stderr, /Cluster/);
    const direct = await succeeds(`-H ${urlOf(staging)} ${deploy('two.yml')}`);
    assert.match(direct.stderr, /^Cluster: \w{25} \(unix:/);
    await addStaging();
    const named = async (line: string) => (await succeeds(line)).stderr.match(/^Cluster: .*/gm)?.join('\n');
    assert.equal(await named('service ls'), undefined);
    assert.equal(await named('service scale -d shop_web=2'), `Cluster: prod (${urlOf(m1)})`);
    assert.equal(
      await named('stack plan --resolve-image never -c two.yml shop'),
      `Cluster: prod (${urlOf(m1)})`,
    );
    assert.equal(await named('swarm update --dry-run --cleanup-after 1h'), `Cluster: prod (${urlOf(m1)})`);
    assert.equal(
      await named(`-H ${urlOf(staging)} service scale -d shop_web=3`),
      `Cluster: staging (${urlOf(staging)})`,
    );
    assert.deepEqual([await imageIn(m1), await imageIn(staging)], ['nginx:1', 'nginx:2']);
  });

  it('recommends commands that reach the same cluster', async () => {
    await addStaging();
    const advice = async (flags: string, env = {}) => {
      const { stderr } = await succeeds(`${flags} notify add --name hook http://127.0.0.1:9/`.trim(), env);
      await succeeds(`${flags} notify rm hook`.trim(), env);
      return /To send one now: (.*) notify test hook/.exec(stderr)?.[1];
    };
    assert.equal(await advice('--context staging'), 'shoal --context staging');
    assert.equal(await advice('', { SHOAL_CONTEXT: 'staging' }), 'shoal --context staging');
    assert.equal(await advice(`-H ${urlOf(staging)}`), `shoal -H ${urlOf(staging)}`);
    assert.equal(await advice('--context prod'), 'shoal');
  });

  it('refuses a misspelled x-shoal-context, which would tie nothing', async () => {
    writeFiles(home, { 'typo.yml': shop('nginx', { 'x-shoal-contex': 'staging' }) });
    assert.match(await failure('stack plan -c typo.yml shop'), /x-shoal-contex: write x-shoal-context/);
  });

  it('refuses a project in every cluster but that of x-shoal-context', async function () {
    if (!existsSync(composeProgram)) this.skip();
    await addStaging();
    const project = (cluster: string) =>
      writeFiles(home, { 'compose.yml': shop('nginx:3', { 'x-shoal-context': cluster }) });
    project('staging');
    const commands = [
      'up -d',
      'down -v -y',
      '-p shop down',
      'stop',
      'ps',
      'logs',
      'exec web true',
      'run web',
      'pull',
    ];
    const stack = 'stack deploy -d --resolve-image never -c compose.yml shop';
    for (const line of [...commands.map((one) => `compose ${one}`), stack, `-H ${urlOf(m2)} ${stack}`])
      assert.match(
        await failure(line),
        /to cluster staging, but .* cluster prod .*\nIf you mean prod, .*"--context staging"/,
        line,
      );
    project('unknown');
    assert.match(await failure(stack), /no context unknown/);
    project('');
    assert.match(await failure(stack), /x-shoal-context must be/);
    project(await staging.out('info', '--format', '{{.Swarm.Cluster.ID}}'));
    await out(`-H ${urlOf(staging)} ${stack}`);
    project('staging');
    assert.match(await out('--context staging compose ps --all'), /web/);
    assert.deepEqual([await imageIn(m1), await imageIn(staging)], ['nginx:1', 'nginx:3']);
  });

  it('names the cluster in a question', async function () {
    if (!existsSync(composeProgram)) this.skip();
    await addStaging();
    const services = { db: { image: 'redis', volumes: ['data:/data'] } };
    writeFiles(home, { 'compose.yml': { name: 'notes', services, volumes: { data: {} } } });
    await out('--context staging compose up --wait --no-resolve-image');
    const words = [
      join(programs, 'shoal.js'),
      '--context',
      'staging',
      'compose',
      '-f',
      join(home, 'compose.yml'),
    ];
    const env = { ...environment(), PATH: `${composeFolder}:${process.env.PATH}` };
    const terminal = new Terminal([process.execPath, ...words, 'down', '-v'], env);
    await terminal.until(/Cluster staging: Remove them\?/).finally(() => terminal.type('n\n'));
    assert.equal(await terminal.ended, 1);
  });

  it('names the cluster and the connection in the dashboard, which refuses another cluster’s file', async function () {
    if (browserMissing()) this.skip();
    new StandInSsh(home, m1.socket);
    const dashboard = await startDashboard(standInHost, { ...environment(), DOCKER_CONFIG: '' });
    const browser = await launchBrowser();
    try {
      const page = await newPage(browser);
      await page.goto(dashboard.link);
      await page.getByRole('banner').getByText(standInHost).waitFor();
      await page.waitForFunction("document.title === 'Overview · prod · Shoal'");
      await show(page, 'stacks');
      await page.getByRole('button', { name: 'Deploy a stack' }).click();
      await page.getByRole('heading', { name: 'Deploy a stack in prod' }).waitFor();
      await page.getByLabel('Stack name').fill('shop');
      await page
        .getByLabel('Compose file', { exact: true })
        .fill(JSON.stringify(shop('nginx', { 'x-shoal-context': 'staging' })));
      await page.locator('dialog [type=submit]').click();
      await page.getByRole('alert').getByText('ties this file to cluster staging').waitFor();
    } finally {
      await browser.close();
      dashboard.stop();
    }
  });

  it('does not repeat a deploy whose manager dies before it answers, and continues a wait elsewhere', async () => {
    let lastRequest = /^PUT /m;
    const clients: Socket[] = [];
    const proxy = createServer((client) => {
      clients.push(client);
      const daemon = connect(m1.socket).on('error', () => client.destroy());
      let isLast = false;
      client.on('data', (chunk) => (isLast ||= lastRequest.test(String(chunk)))).on('error', () => {});
      client.pipe(daemon).on('data', (chunk) => {
        if (!isLast) return void client.write(chunk);
        proxy.close();
        for (const one of clients) one.destroy();
      });
    });
    const listen = () => once(proxy.listen(join(home, 'proxy')), 'listening');
    const deploy = (image: string, flags: string) => {
      writeFiles(home, {
        'stack.yml': { services: { web: { image, deploy: { update_config: { monitor: '10ms' } } } } },
      });
      return `stack deploy ${flags} --resolve-image never -c stack.yml once`;
    };
    const history = async () =>
      (await m2.out('stack', 'history', '--format', 'json', 'once')).split('\n').length;
    await listen();
    await out(`context create prod unix://${home}/proxy ${urlOf(m2)}`);
    assert.match(await failure(deploy('nginx:1', '-d')), /may have been made, so it was not sent again/);
    assert.equal(await history(), 1);
    lastRequest = /^GET \S+\/swarm\/progress/m;
    await listen();
    assert.match((await succeeds(deploy('nginx:2', '-q'))).stderr, /Using .*another manager/);
    assert.equal(await history(), 2);
  });

  it('passes over a silent manager once, and doctor does not wait for its host', async () => {
    process.kill(m1.pid!, 'SIGSTOP');
    const first = await succeeds('service scale -d shop_web=1');
    await waitFor('the leader to miss m1', 60_000, async () =>
      /Unreachable/.test((await m2.shoal('node', 'ls')).stdout),
    );
    const second = await shoal('doctor');
    await m1.end('SIGKILL');
    assert.match(first.stderr, new RegExp(`no answer within 4 s\nUsing ${urlOf(m2)}`));
    assert.ok(first.stderr.includes(`shoal context create prod ${[m2, m1, m3].map(urlOf).join(' ')}\n`));
    assert.equal(second.stderr, '');
    assert.match(second.stdout, /m1 can’t be reached/);
    assert.doesNotMatch(second.stdout, /its host could not be checked/);
  });

  it('sends commands for one node nowhere else while the first manager is dead', async () => {
    assert.match((await succeeds('node ls')).stderr, /Using /);
    for (const line of ['swarm leave --force', 'swarm init --force-new-cluster', 'node demote self'])
      assert.match(await failure(line), new RegExp(`acts on one node, so it tries only ${urlOf(m1)}`));
    assert.equal(
      await m2.out('node', 'ls', '--filter', 'role=manager', '--format', '{{.Hostname}}'),
      'm1\nm2\nm3',
    );
  });

  it('refuses a manager that was reinstalled into the other cluster', async () => {
    await addStaging();
    await out('node demote m1');
    rmSync(join(home, '.shoal/last-manager'), { recursive: true });
    rmSync(m1.dataDir, { recursive: true });
    await m1.run();
    await m1.out(
      'swarm',
      'join',
      '--token',
      await staging.out('swarm', 'join-token', '-q', 'worker'),
      staging.address,
    );
    assert.match(await failure('swarm leave'), /can't show that it belongs to cluster prod/);
    await staging.out('node', 'promote', 'm1');
    await waitFor('the promotion', 60_000, async () => (await m1.shoal('node', 'ls')).status === 0);
    assert.match(await failure('swarm leave --force'), /belongs to cluster staging, not to prod/);
    assert.match((await succeeds('stack rm -d shop')).stderr, /belongs to cluster staging.*Cluster: prod/s);
    assert.doesNotMatch(await m2.out('stack', 'ls'), /shop/);
    assert.match(await staging.out('stack', 'ls'), /shop/);
    await m1.end('SIGKILL');
  });

  it('uses a manager without a quorum if there is no other, and recovers the cluster through -H', async () => {
    const id = await m2.out('info', '--format', '{{.Swarm.NodeID}}');
    await m3.end('SIGKILL');
    assert.equal(await out('info --format {{.Swarm.NodeID}}'), id);
    await out(`-H ${urlOf(m2)} swarm init --force-new-cluster`);
    assert.match(await out('stack ls'), /once/);
  });
});
