/** Tests routes on three hosts from a user's view, with pebble as the authority and curl as the client. The tests build on each other. */

import assert from 'node:assert/strict';
import { createPrivateKey } from 'node:crypto';
import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { condaPrograms, isInstalled } from '../../conda-programs.ts';
import { speedLimit } from '../../speed.ts';
import { startLoad } from '../clients/http-load.ts';
import { leaderHost, nodesSeenBy, runningTasks } from '../cluster.ts';
import { readmeHttpsCommands } from '../debian/documented-commands.ts';
import { realImage } from '../images/real-images.ts';
import { type Lab, type LabHost, type Output, repositoryRoot, waitClosely, waitFor } from '../lab.ts';
import { create, swarmOf, waitForRunning, webServer } from '../requests.ts';
import { safety } from '../safety.ts';
import { runAsRoot } from '../volumes/documented-commands.ts';
import { dnsHookTests } from './dns-hook.ts';
import { testLongRequests } from './long-requests.ts';
import { type Pebble, routesLabMissing, selfSigned } from './pebble.ts';
import { proxyProjectTests } from './proxy-project.ts';
import { projectTests, testGrpcUpdate } from './replacements.ts';
import {
  boundMs,
  curl,
  labFile,
  onEachHost,
  pointAtAllHosts,
  serialAt,
  startLabPebble,
  startRoutesLab,
} from './routes-lab.ts';
import { singleSignOnTests } from './single-sign-on.ts';
import { loadTraefikImage } from './traefik-image.ts';
import { webApp } from './web-app.ts';

const shop = 'https://shop.example.com/';
const own = 'https://app.example.org';

let lab: Lab;
let h1: LabHost;
let h2: LabHost;
let h3: LabHost;
let pebble: Pebble;
let ownFiles: { certificate: string; key: string };

const getShop = (host: LabHost, ...words: string[]) =>
  curl(lab, host, '--cacert', pebble.rootFile, ...words, shop);
const getOwn = (host: LabHost, ...words: string[]) =>
  curl(lab, host, '--cacert', ownFiles.certificate, ...words);
const hostsWithHaproxy = async () => {
  const lists = await Promise.all(lab.hosts.map((host) => host.exec('ps', '-eo', 'comm=')));
  return lab.hosts.filter((_, at) => /^haproxy$/m.test(lists[at]!.stdout)).map(({ name }) => name);
};
const waitForHaproxyOn = (...names: string[]) =>
  waitFor(`HAProxy on [${names}] only`, boundMs, async () => `${await hostsWithHaproxy()}` === `${names}`);

/** The output of a command that may fail. */
async function outputOf(command: Promise<Output>): Promise<string> {
  const { stdout, stderr } = await command.catch((error: Output) => error);
  return stdout + stderr;
}

/** Creates a wildcard certificate for example.org, and returns the file with the certificate and its key. */
async function newOwnCertificate(name: string): Promise<string> {
  ownFiles = await selfSigned(labFile(lab, name), 'DNS:*.example.org');
  const both = labFile(lab, `${name}.pem`);
  writeFileSync(both, readFileSync(ownFiles.certificate, 'utf8') + readFileSync(ownFiles.key, 'utf8'));
  return both;
}

describe('lab: routes', function () {
  this.bail(true);

  before(async function () {
    if (routesLabMissing()) return this.skip();
    const [started, nginx] = await Promise.all([startRoutesLab('shoal-routes'), realImage('nginx')]);
    lab = started;
    [h1, h2, h3] = lab.hosts as [LabHost, LabHost, LabHost];
    [pebble] = await Promise.all([startLabPebble(lab), lab.script('image', 'nginx:alpine', nginx)]);
    await pointAtAllHosts(lab, 'shop.example.com');
  });

  after(() => lab?.down());

  describe('the example of the README', readmeTests);
  describe('a stack with its own certificate', stackTests);
  describe('nodes', nodeTests);
  describe('a DNS hook', () => dnsHookTests(() => lab));
  describe('faults', faultTests);
  describe('without routes', withoutRoutesTests);
  describe('the only route', onlyRouteTests);
  describe('single sign-on', () => singleSignOnTests(() => lab));
  describe('long requests', () => {
    // These routes use plain HTTP, and would otherwise wait for certificates.
    before(() => h1.shoal('swarm', 'update', '--acme-agree=false'));
    it('survive a redeploy, and an event stream makes no new request fail', () => testLongRequests(lab));
  });
  describe('another proxy', traefikTests);
});

function readmeTests(): void {
  it('gets a valid certificate on every node from a single ACME order', async () => {
    assert.deepEqual(await hostsWithHaproxy(), []);
    const commands = readmeHttpsCommands(pebble.flags);
    const request = commands.pop()!;
    assert.match(request, /^curl https:/);
    const beganMs = performance.now();
    await runAsRoot(h2, commands.join('\n'));
    const serials = await onEachHost(lab, 'HTTPS', (host) => serialAt(lab, host, shop, pebble.rootFile));
    const tookMs = performance.now() - beganMs;
    speedLimit('the certificate', tookMs, 30_000);
    assert.equal(new Set(serials).size, 1);
    assert.equal(pebble.orders(), 1);
    assert.ok(pebble.validations() > 0);
    const trusting = ['env', `CURL_CA_BUNDLE=${pebble.rootFile}`, 'no_proxy=*'];
    assert.match((await lab.script('exec', 'sw', ...trusting, 'sh', '-c', request)).stdout, /^\w{12}\n$/);
  });

  it('redirects to HTTPS, supports HTTP/2, and appears in the list of routes', async () => {
    const redirect = await curl(
      lab,
      h1,
      '-o',
      '/dev/null',
      '-w',
      '%{redirect_url}',
      'http://shop.example.com/a?b=c',
    );
    assert.equal(redirect, `${shop}a?b=c`);
    assert.equal(await getShop(h3, '-o', '/dev/null', '-w', '%{http_version}'), '2');
    await assert.rejects(curl(lab, h1, 'http://other.example.com/'), /error: 404/);
    assert.match((await h3.shoal('route', 'ls')).stdout, /shop\.example\.com .*shop/);
  });

  it('every manager shows the requests of all nodes once, without their query', async () => {
    for (const host of lab.hosts) await curl(lab, host, '--cacert', pebble.rootFile, `${shop}?token=hidden`);
    for (const manager of lab.hosts) {
      await waitFor(`the requests in the log of ${manager.name}`, boundMs, async () => {
        const { stdout, stderr } = await manager.shoal('route', 'logs', '-n', '3', 'shop.example.com');
        const lines = stdout.matchAll(
          /Z {2}(\S+) {2}[\d.]+ {2}GET shop\.example\.com\/ {2}200 .* shop\.\d$/gm,
        );
        const nodes = [...lines].map(([, node]) => node);
        assert.deepEqual([nodes, stderr], [lab.hosts.map(({ name }) => name), ''], stdout);
        return true;
      });
    }
  });

  it('only an unprivileged HAProxy listens on ports 80 and 443', async () => {
    for (const host of lab.hosts) {
      const { stdout } = await host.exec('ss', '-Hltnp', 'sport = :80 or sport = :443');
      const pids = new Set(stdout.match(/(?<=pid=)\d+/g));
      assert.ok(pids.size > 0);
      for (const pid of pids) {
        const status = (await host.exec('cat', `/proc/${pid}/status`)).stdout;
        safety.match(status, /^Name:\thaproxy\n.*^Uid:(\t[1-9]\d*){4}\n.*^CapEff:\t0+\n/ms);
      }
    }
  });

  it('requests are counted in the node’s metrics', async () => {
    const count = async () => {
      const { stdout } = await h2.exec('curl', '-sSf', '--noproxy', '*', 'http://127.0.0.1:9323/metrics');
      const samples = stdout.matchAll(/^shoal_route_requests_total\{.*"shop\.example\.com".*\} (\d+)$/gm);
      return [...samples].reduce((sum, [, value]) => sum + Number(value), 0);
    };
    const before = await count();
    await curl(lab, h2, '--cacert', pebble.rootFile, `${shop}[1-25]`);
    await waitFor('25 more requests', boundMs, async () => {
      assert.equal(await count(), before + 25);
      return true;
    });
  });
}

function stackTests(): void {
  const deploy = async (version: string, updateConfig: object = {}) => {
    const labels = {
      'shoal.route': `app.example.org=${webApp.port}`,
      'shoal.route.certificate': 'wildcard',
      'shoal.rollout.share': '10%',
    };
    // Keeps the tasks off h3, because a later test reboots that host.
    const placement = { constraints: ['node.hostname != h3'] };
    const deploy = { replicas: 2, labels, placement, update_config: updateConfig };
    const web = { ...webApp.compose, environment: { VERSION: version }, deploy };
    const stack = JSON.stringify({ version: '3.8', services: { web } });
    await h1.dockerWithInput(stack, 'stack', 'deploy', '--resolve-image', 'never', '-c', '-', 'app');
  };

  it('is served by every node after a deploy with the docker CLI, without an ACME order', async () => {
    await h1.docker('secret', 'create', 'wildcard', await newOwnCertificate('first'));
    await deploy('1');
    await waitForRunning(h1, 'app_web', 2);
    await onEachHost(lab, 'the own certificate', (host) => getOwn(host, own));
    assert.equal(pebble.orders(), 1);
  });

  it('serves the new certificate after `secret update`, and keeps its tasks', async () => {
    const tasks = async () => (await runningTasks(h1, 'app_web')).map(({ ID }) => ID).sort();
    const before = await tasks();
    await h1.shoal('secret', 'update', 'wildcard', await newOwnCertificate('second'));
    await onEachHost(lab, 'the new certificate', (host) => getOwn(host, own));
    assert.deepEqual(await tasks(), before);
  });

  it("its tasks see the client's real address, even when the client sends forged headers", async () => {
    for (const host of lab.hosts) {
      const answer = await getOwn(host, '-H', 'X-Forwarded-For: 192.0.2.1', `${own}/a/headers`);
      const seen = JSON.parse(answer.split('\n')[1]!) as Record<string, string>;
      assert.deepEqual(
        [seen.url, seen.host, seen['x-forwarded-for'], seen['x-forwarded-proto']],
        ['/a/headers', 'app.example.org', '10.77.0.1', 'https'],
      );
    }
  });

  it('receives a large upload, and streams events without buffering', async () => {
    const file = labFile(lab, 'upload');
    writeFileSync(file, Buffer.alloc(30_000_000));
    assert.match(await getOwn(h3, '-m', '60', '-T', file, `${own}/upload`), /\n30000000\n/);
    await assert.rejects(getOwn(h3, '-m', '2', `${own}/events`), { code: 28, stdout: /^data: \w+\n\n$/ });
  });

  it('an updated task gets its configured share of the requests, even when all requests use one connection', async () => {
    await deploy('2', { order: 'start-first', delay: '1h' });
    const versions = async () => {
      const text = await getOwn(h3, '-w', 'connections %{num_connects}\n', `${own}/[1-400]`);
      assert.equal(text.match(/^connections 1$/gm)?.length, 1);
      return text.match(/^2$/gm)?.length ?? 0;
    };
    await waitFor('the updated task', boundMs, async () => (await versions()) > 0);
    await waitForRunning(h1, 'app_web', 2);
    const updated = await versions();
    assert.ok(updated >= 20 && updated <= 60, `${updated} of 400`);
  });
}

function nodeTests(): void {
  const label = (flag: string, value: string, name: string) => h1.shoal('node', 'update', flag, value, name);
  const waitForFinding = (pattern: RegExp) =>
    waitFor(`doctor to say ${pattern}`, boundMs, async () => {
      assert.match(await outputOf(h1.shoal('doctor')), pattern);
      return true;
    });

  it('once any node has the label for serving routes, only labelled nodes run HAProxy', async () => {
    await label('--label-add', 'shoal.routes=true', 'h1');
    await waitForHaproxyOn('h1');
    await getShop(h1);
    await assert.rejects(getShop(h2), { code: 7 });
  });

  it('nodes report a missing HAProxy and an occupied port, and serve routes once these faults are fixed', async () => {
    await h2.exec('mount', '--bind', '/dev/null', '/usr/sbin/haproxy');
    const otherServer = 'busybox httpd -f -p 80 -h /run/lock </dev/null >/dev/null 2>&1 & echo $!';
    const pid = (await h3.exec('sh', '-c', otherServer)).stdout.trim();
    await label('--label-rm', 'shoal.routes', 'h1');
    await waitForFinding(/h2.*HAProxy is not installed[\s\S]*apt-get install haproxy/);
    await waitForFinding(/h3.*port 80 .*in use/i);
    await h2.exec('umount', '/usr/sbin/haproxy');
    await h3.exec('kill', pid);
    await onEachHost(lab, 'HTTPS', (host) => getShop(host));
  });

  it('doctor reports a port that a host’s firewall blocks', async () => {
    await h3.exec('iptables', '-D', 'lab-input', '-p', 'tcp', '--dport', '443', '-j', 'ACCEPT');
    await waitForFinding(/h3.*443/);
    await lab.script('firewall', 'h3');
    await waitForFinding(/nothing found/);
  });
}

function faultTests(): void {
  it('when the leader is killed during a certificate renewal, the next leader completes the renewal', async () => {
    const url = 'https://brief.example.com/';
    const brief = await startLabPebble(lab, { port: 14_001, lifetimeSeconds: 24 });
    await h1.shoal('service', 'rm', 'shop');
    await pointAtAllHosts(lab, 'brief.example.com');
    await h1.shoal('swarm', 'update', '--acme-agree', ...brief.flags);
    await create(h1, 'brief', '--route', 'brief.example.com=80', '--stop-signal', 'KILL', ...webServer());
    const serial = (host: LabHost, ...flags: string[]) => serialAt(lab, host, url, brief.rootFile, ...flags);
    const [first] = await onEachHost(lab, 'the first certificate', serial);
    const leader = await leaderHost(lab, h1);

    // Blocks the authority's challenge request, so that the order is still open when the leader dies.
    const rule = ['OUTPUT', '-p', 'tcp', '--dport', '80', '-j', 'DROP'];
    await lab.script('exec', 'sw', 'iptables', '-A', ...rule);
    const validations = brief.validations();
    await waitClosely('the renewal to begin', boundMs, () => brief.validations() > validations);
    await leader.killShoald();
    const orders = brief.orders();
    await lab.script('exec', 'sw', 'iptables', '-D', ...rule);

    const renewed = async (host: LabHost, ...flags: string[]) => (await serial(host, ...flags)) !== first;
    const survivors = lab.hosts.filter((host) => host !== leader);
    for (const host of survivors) await waitFor(`the renewal on ${host.name}`, boundMs, () => renewed(host));
    assert.equal(brief.orders(), orders, 'the open order was continued');
    await leader.startShoald();
    // The next renewal may have been refused while this host was down, so its certificate may have expired by now.
    await waitFor(`the renewal on ${leader.name}`, boundMs, () => renewed(leader, '--insecure'));
    await h1.shoal('service', 'rm', 'brief');
  });

  it('a rebooted worker serves routes while all managers are down, although its disk has no readable private key', async () => {
    // The demotion is refused while the manager that the last test killed counts as unreachable.
    await waitFor('all managers to be reachable', boundMs, async () =>
      (await nodesSeenBy(h1)).every(({ ManagerStatus }) => ManagerStatus?.Reachability === 'reachable'),
    );
    const routesFile = join(h3.dataDir, 'agent', 'routes.json');
    const savedAtMs = statSync(routesFile).mtimeMs;
    await h1.shoal('node', 'demote', 'h3');
    await waitFor('h3 to be a worker', boundMs, async () => !(await swarmOf(h3)).ControlAvailable);
    // The demotion has given h3 a new key, and a power cut before the routes are encrypted with it would lose them.
    await waitFor('h3 to save its routes again', boundMs, () => statSync(routesFile).mtimeMs > savedAtMs);
    await Promise.all([h1.killShoald(), h2.killShoald()]);
    await h3.powerOff();

    const pem = readFileSync(ownFiles.key, 'utf8');
    const secret = Buffer.from(createPrivateKey(pem).export({ format: 'jwk' }).d!, 'base64url');
    const files = readdirSync(h3.dataDir, { recursive: true, withFileTypes: true })
      .filter((entry) => entry.isFile())
      .map((entry) => join(entry.parentPath, entry.name));
    const readable = [...files, h3.logPath].filter((path) =>
      [secret, pem.split('\n')[1]!].some((form) => readFileSync(path).includes(form)),
    );
    safety.deepEqual(readable, []);

    await h3.powerOn();
    await h3.startShoald();
    await waitFor('HTTPS on h3', boundMs, () => getOwn(h3, own));
    await Promise.all([h1.startShoald(), h2.startShoald()]);
  });
}

function withoutRoutesTests(): void {
  it('HAProxy exits when the last route is removed', async () => {
    await waitFor('the removal', boundMs, () => h1.shoal('stack', 'rm', 'app'));
    await waitForHaproxyOn();
  });
}

function onlyRouteTests(): void {
  // Other files load the machine, so this limit is higher than the 2 s in many-replacements.test.ts.
  describe('of a project', () => projectTests(() => lab, ['redeploy', 'rename', 'move'], 6_000));

  describe('of a gRPC service', () => {
    it('loses no unary or streaming call during a rolling update', () => testGrpcUpdate(lab));
  });
}

function traefikTests(): void {
  before(async function () {
    if (!isInstalled('traefik', condaPrograms)) return this.skip();
    await loadTraefikImage(lab.hosts, 'traefik:v3.7');
  });

  proxyProjectTests(() => lab);

  it("the documentation's stack with Traefik loses no request during a rolling update", async () => {
    await waitForHaproxyOn();
    const page = readFileSync(join(repositoryRoot, 'docs/swarm.md'), 'utf8');
    const [, stack = ''] = /^### Traefik\n[\s\S]*?```yaml\n([\s\S]*?)```/m.exec(page) ?? [];
    await h1.shoalWithInput(stack, 'stack', 'deploy', '-d', '--resolve-image', 'never', '-c', '-', 'edge');
    const before = await waitForRunning(h1, 'edge_shop', 3);
    await onEachHost(lab, 'Traefik', (host) => curl(lab, host, 'http://shop.example.com/'));

    const load = startLoad([lab.scriptPath, 'exec', 'sw'], lab.environment, 'shop.example.com', 80, 100, 4);
    const updated = await outputOf(
      h1.shoal('service', 'update', '--force', '--update-monitor', '1s', 'edge_shop'),
    );
    const { failures, succeeded, servers } = await load.finish();
    assert.match(updated, /converged/);
    assert.deepEqual(failures, [], JSON.stringify(failures.slice(0, 3)));
    assert.ok(succeeded > 200, JSON.stringify(servers));
    // Traefik keeps its few connections open, so it doesn't reach every task. A container's host name begins its id.
    const isOld = (server: string) =>
      before.some(({ Status }) => Status.ContainerStatus?.ContainerID?.startsWith(server));
    assert.deepEqual(
      new Set(Object.keys(servers).map(isOld)),
      new Set([true, false]),
      JSON.stringify(servers),
    );
  });
}
