/**
 * Tests traffic between hosts behind NAT. h1 (the manager) and h2 are behind 1:1 NAT and share a private network, h3 has a public address, and h4 and h5
 * are behind one home router. The tests build on each other.
 */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { containerFingerprint, containersOn, nodesSeenBy } from '../cluster.ts';
import { Lab, type LabHost, labMissing, type Output, waitFor } from '../lab.ts';
import { create, runInContainer } from '../requests.ts';
import { type HomeRouter, Topology } from './topology.ts';

const boundMs = 90_000;
const payload = 'PAYLOAD-OF-A-TASK';
/** The page is much larger than a packet, and ends with the node's name. */
const server = `mkdir /www; { yes ${payload} | head -n 2000; echo $NODE; } >/www/index.html; exec httpd -f -p 80 -h /www`;

let lab: Lab;
let topology: Topology;
let router: HomeRouter;
let outside: (...command: string[]) => Promise<Output>;
let h1: LabHost, h2: LabHost, h3: LabHost, h4: LabHost, h5: LabHost;

async function join(host: LabHost, address = h1.address): Promise<void> {
  const token = (await h1.shoal('swarm', 'join-token', '-q', 'worker')).stdout.trim();
  await host.shoal('swarm', 'join', '--token', token, address);
}

async function leave(host: LabHost): Promise<void> {
  await host.shoal('swarm', 'leave');
  await h1.shoal('node', 'rm', '--force', host.name);
}

async function inTask(host: LabHost, script: string): Promise<string> {
  const [id = ''] = await containersOn(host);
  return (await runInContainer(host, id, 'sh', '-c', script)).trim();
}

/** Asserts that the task on `from` gets the page of each task on `to`. */
async function assertReaches(from: LabHost, to: readonly LabHost[]): Promise<void> {
  const names = to.map(({ name }) => name);
  const script = `for n in ${names.join(' ')}; do echo $(timeout 4 wget -qO- http://web.$n/ | tail -1); done`;
  assert.deepEqual((await inTask(from, script)).split('\n'), names, `from ${from.name}`);
}

/** Asserts that the published port and the route lead from each of `hosts` to every task. */
async function assertServes(hosts: readonly LabHost[]): Promise<void> {
  for (const host of hosts) {
    // Nobody outside reaches the hosts at home, so their client is on the host.
    const isAtHome = host === h4 || host === h5;
    const address = isAtHome ? topology.ownAddress(host) : host.address;
    for (const port of [8080, 80]) {
      const request = `curl -sSf --noproxy '*' -m 4 -H 'Host: web.lab.test' http://${address}:${port}/`;
      const script = `for _ in $(seq ${hosts.length * 4}); do page=$(${request}) || exit 1; echo "$page" | tail -1; done | sort -u`;
      const { stdout, stderr } = await (isAtHome
        ? host.exec('sh', '-c', script)
        : outside('sh', '-c', script));
      assert.deepEqual(
        [stdout.trim().split('\n'), stderr],
        [hosts.map(({ name }) => name), ''],
        `${host.name}:${port}`,
      );
    }
  }
}

async function assertWhole(hosts: readonly LabHost[]): Promise<void> {
  for (const host of hosts) await assertReaches(host, hosts);
  await assertServes(hosts);
}

function becomesWhole(hosts: readonly LabHost[]): Promise<boolean> {
  return waitFor('all traffic to pass', boundMs, () => assertWhole(hosts).then(() => true));
}

/** Returns everything that passes the switch during `action`. */
async function captureDuring(action: () => Promise<void>): Promise<string> {
  const file = `/var/lib/${lab.name}/capture-${captures++}.pcap`;
  // The outside client's own connections are plain HTTP.
  const filter = `not host ${h1.address.replace(/\d+$/, '50')}`;
  const start = `tcpdump -i any -U --immediate-mode -Z root -w ${file} ${filter} >/dev/null 2>&1 & echo $!`;
  const pid = (await lab.script('exec', 'sw', 'sh', '-c', start)).stdout.trim();
  await waitFor('the capture to begin', boundMs, () => readFileSync(file).length > 0);
  await action().finally(() => lab.script('exec', 'sw', 'kill', pid));
  return readFileSync(file, 'latin1');
}
let captures = 0;

describe('lab: traffic between hosts behind NAT', function () {
  this.timeout(300_000);

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(5, 'shoal-nat-traffic');
    [h1, h2, h3, h4, h5] = lab.hosts as [LabHost, LabHost, LabHost, LabHost, LabHost];
    await lab.allow(80);
    topology = new Topology(lab);
    await topology.cloud(h1, h2);
    await topology.joinPrivateNetworks();
    router = await topology.home(h4, h5);
    await topology.forgetIdleFlowsAfter(25);
    outside = await topology.outsider();
    await Promise.all(lab.hosts.map((host) => host.startShoald({ choosesAddresses: true })));
    await h1.shoal('swarm', 'init', '--advertise-addr', h1.address, '--dispatcher-heartbeat', '10s');
    await h1.shoal('network', 'create', '-d', 'overlay', 'plain');
    const flags =
      '--mode global --network plain --publish 8080:80 --route web.lab.test=80 --stop-grace-period 1s';
    await create(
      h1,
      'web',
      ...flags.split(' '),
      '-e',
      'NODE={{.Node.Hostname}}',
      'busybox:lab',
      'sh',
      '-c',
      server,
    );
  });

  after(() => lab?.down());

  it('passes unencrypted when the manager advertises its public address and a worker joins through the private one', async () => {
    await join(h2, topology.ownAddress(h1));
    await becomesWhole([h1, h2]);
    assert.ok((await captureDuring(() => assertWhole([h1, h2]))).includes(payload));
  });

  it('is encrypted in a running cluster without a restart, and open connections continue', async () => {
    const before = await Promise.all([h1, h2].map(containerFingerprint));
    // The second half of the stream is sent once the test has made the file.
    const half = 'head -c 500000 /dev/zero';
    await inTask(
      h2,
      `{ ${half}; until [ -e /go ]; do sleep 0.1; done; ${half}; } | nc -l -p 81 >/dev/null 2>&1 &`,
    );
    const received = inTask(
      h1,
      'until [ -s /got ]; do sleep 300 | nc web.h2 81 >/got & sleep 1; done; until [ $(wc -c </got) = 1000000 ]; do sleep 0.2; done; echo all',
    );
    await waitFor('the connection to open', boundMs, () => inTask(h1, 'test -s /got && echo open'));
    assert.match((await h1.shoal('swarm', 'update', '--encrypt', '--dry-run')).stdout, /Nothing was changed/);
    assert.doesNotMatch((await h1.shoal('info')).stdout, /encrypted/);
    const { stdout } = await h1.shoal('swarm', 'update', '--encrypt');
    assert.match((await h1.shoal('info')).stdout, /Traffic Between Nodes: encrypted/);
    assert.match(stdout, /^No container restarts\..*Swarm updated/s);
    await waitFor('both tunnels', boundMs, async () =>
      (await h1.exec('wg', 'show', 'all', 'latest-handshakes')).stdout.match(/\t[1-9]/),
    );
    await becomesWhole([h1, h2]);
    await inTask(h2, 'touch /go');
    assert.equal(await received, 'all');
    assert.deepEqual(await Promise.all([h1, h2].map(containerFingerprint)), before);
  });

  it('passes between a public host and a worker whose public address nobody knows', async () => {
    await join(h3);
    await becomesWhole([h1, h2, h3]);
  });

  it('passes between all hosts with two workers behind one router, and a capture has no payload and no fragments', async () => {
    await leave(h2);
    for (const host of [h2, h4, h5]) await join(host);
    await becomesWhole(lab.hosts);
    const capture = await captureDuring(() => assertWhole(lab.hosts));
    assert.ok(capture.length > 1_000_000 && !capture.includes(payload));
    const file = `/var/lib/${lab.name}/capture-${captures - 1}.pcap`;
    const fragments = await lab.script('exec', 'sw', 'tcpdump', '-nr', file, 'ip[6:2] & 0x3fff != 0');
    assert.equal(fragments.stdout, '');
    // Packets of the network's full MTU pass too.
    assert.match(await inTask(h3, 'ping -c 1 -W 10 -s 1422 web.h4'), / 0% packet loss/);
  });

  it('still passes towards the workers at home after their router has forgotten idle flows', async () => {
    // The route's health checks would keep the flows busy.
    await h1.shoal('service', 'update', '--route-rm', 'web.lab.test', 'web');
    const idleFlow = ['-L', '-p', 'udp', '--dport', '9'];
    await h4.exec('bash', '-c', `echo >/dev/udp/${h3.address}/9`);
    await waitFor('the router to forget an idle flow', boundMs, async () => {
      return (await lab.script('exec', 'sw', 'conntrack', ...idleFlow)).stdout === '';
    });
    for (const host of [h1, h2, h3]) await assertReaches(host, [h4, h5]);
    await h1.shoal('service', 'update', '--route-add', 'web.lab.test=80', 'web');
    await becomesWhole(lab.hosts);
  });

  it('keeps the paths that it has learned while daemons restart', async () => {
    for (const host of [h3, h5]) {
      await host.killShoald('SIGTERM');
      await host.startShoald({ choosesAddresses: true });
    }
    for (const host of [h3, h5]) await assertReaches(host, lab.hosts);
  });

  it('passes again after the router’s public address has changed', async () => {
    await topology.changePublicAddress(router, 97);
    await waitFor('the workers to connect from the new address', boundMs, async () => {
      return (
        (await nodesSeenBy(h1)).filter(({ Status }) => Status.Addr === router.publicAddress).length === 2
      );
    });
    await becomesWhole(lab.hosts);
  });

  it('passes after a worker at home has rotated its key', async () => {
    const keys = async () => (await h5.exec('wg', 'show', 'all', 'public-key')).stdout;
    const old = await keys();
    await h5.killShoald('SIGTERM');
    await h5.startShoald({ choosesAddresses: true, flags: ['--data-path-key-rotation', '8s'] });
    await waitFor('the old key to go', boundMs, async () => !(await keys()).includes(old));
    await waitFor('h5 to be reached', boundMs, () =>
      Promise.all(lab.hosts.map((host) => assertReaches(host, [h5]))),
    );
  });

  it('passes unencrypted through 1:1 NAT after encryption is turned off', async () => {
    for (const host of [h4, h5]) await leave(host);
    assert.match(
      (await h1.shoal('swarm', 'update', '--encrypt=false')).stderr,
      /no longer reach h1.*h2 unless/,
    );
    await waitFor('the tunnels to go', boundMs, async () => (await h2.exec('wg', 'show')).stdout === '');
    await becomesWhole([h1, h2, h3]);
  });
});
