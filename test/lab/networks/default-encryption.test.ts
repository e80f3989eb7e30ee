/** A cluster that the docker CLI creates with its defaults is encrypted, on hosts that lack WireGuard at first. The tests build on each other. */
import assert from 'node:assert/strict';
import { waitForNodes } from '../cluster.ts';
import { Lab, type LabHost, labMissing, waitFor } from '../lab.ts';
import { create, swarmOf, waitForRunning, webServer } from '../requests.ts';
import { safety } from '../safety.ts';
import { captureDuring } from './capture.ts';

const [rows, password] = ['private-rows', 'example-pass'];
const wg = '/usr/bin/wg';

/** Each host has its own mounts. */
async function startWithoutWireguard(host: LabHost): Promise<void> {
  await host.exec('mount', '--bind', '/dev/null', wg);
  await host.startShoald();
}

describe('lab: encryption by default', () => {
  let lab: Lab;
  let h1: LabHost;
  let h2: LabHost;

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-lab-default-secret');
    [h1, h2] = [lab.host(1), lab.host(2)];
    await Promise.all(lab.hosts.map(startWithoutWireguard));
  });

  after(() => lab?.down());

  async function join(worker = h2, manager = h1): Promise<void> {
    const token = (await manager.docker('swarm', 'join-token', '-q', 'worker')).stdout.trim();
    await worker.docker('swarm', 'join', '--token', token, `${manager.address}:2377`);
    await waitForNodes(lab.hosts, 1);
  }

  async function installWireguard(host: LabHost): Promise<void> {
    await host.killShoald('SIGTERM');
    await host.exec('umount', wg);
    await host.startShoald();
  }

  async function createDatabase(): Promise<void> {
    await h1.shoal('network', 'create', '-d', 'overlay', '--attachable', 'bank');
    const reach = ['--network=bank', '--publish=8080:80', '--stop-grace-period=0s', '--route=db.test=80'];
    await create(h1, 'db', ...reach, '--constraint=node.hostname==h1', ...webServer(rows));
    await waitForRunning(h1, 'db', 1);
  }

  /** Reaches db, which runs on h1, from a container on `host`, and through that host's published port and route. */
  async function askDatabase(host: LabHost): Promise<void> {
    const query = `?password=${password}`;
    const curl = (...words: string[]) =>
      lab.script('exec', 'sw', 'curl', '-fsm5', '--noproxy', '*', ...words);
    const requests = {
      network: () =>
        host.docker(
          'run',
          '--rm',
          '--network=bank',
          'busybox:lab',
          'timeout',
          '5',
          'wget',
          '-qO-',
          `http://db/${query}`,
        ),
      port: () => curl(`http://${host.address}:8080/${query}`),
      route: () => curl('-H', 'Host: db.test', `http://${host.address}/${query}`),
    };
    for (const [name, request] of Object.entries(requests))
      await waitFor(
        `the ${name} on ${host.name}`,
        60_000,
        async () => (await request()).stdout.trim() === rows,
      );
  }

  it('a single node with only the proxy serves its ports, and accepts no second node', async () => {
    await h2.killShoald('SIGTERM');
    await h2.startShoald({ flags: ['--data-plane', 'proxy'] });
    await h2.docker('swarm', 'init');
    await create(h2, 'db', '--publish=8080:80', '--stop-grace-period=0s', ...webServer(rows));
    await waitFor('the port', 60_000, () =>
      h2.exec('curl', '-fsm5', '--noproxy', '*', `http://${h2.address}:8080/`),
    );
    await assert.rejects(join(h1, h2), /\n {2}h2: it has no overlay networks .*--data-plane proxy/);
    await h2.shoal('swarm', 'leave', '--force');
    await h2.killShoald('SIGTERM');
    await h2.startShoald();
  });

  it('a single node without WireGuard serves its networks, ports and routes', async () => {
    await lab.allow(80);
    await h1.docker('swarm', 'init', '--advertise-addr', h1.address, '--dispatcher-heartbeat', '10s');
    assert.match((await h1.shoal('info')).stdout, /Traffic Between Nodes: encrypted/);
    await createDatabase();
    await askDatabase(h1);
  });

  it('refuses a join while either node lacks WireGuard, and leaves no node behind', async () => {
    await assert.rejects(join(), /this node: .*apt-get install wireguard-tools.*\n {2}h1: .*wireguard-tools/);
    await installWireguard(h1);
    await waitFor('h1 to report its WireGuard', 60_000, async () => {
      return /Encryption:\s+wireguard/.test((await h1.shoal('node', 'inspect', '--pretty', 'h1')).stdout);
    });
    await assert.rejects(join(), /this node: .*\nThen join again/);
    assert.equal((await swarmOf(h2)).LocalNodeState, 'inactive');
    assert.equal((await h1.shoal('node', 'ls', '--format', '{{.Hostname}}')).stdout, 'h1\n');
  });

  it('accepts the join after the refusal’s command has declined, and a capture then shows the traffic', async () => {
    const refusal = await join().then(() => '', String);
    await h1.shoal(.../run "shoal (.*?)" on a manager/.exec(refusal)![1]!.split(' '));
    await join();
    const bytes = await captureDuring(lab, () => askDatabase(h2));
    assert.ok(bytes.includes(rows) && bytes.includes(password));
  });

  it('with WireGuard and the defaults, a capture has no readable byte of a task’s traffic', async () => {
    await h2.shoal('swarm', 'leave');
    await h1.shoal('swarm', 'leave', '--force');
    await installWireguard(h2);
    h1.encryptsByDefault = true;
    const bytes = await captureDuring(lab, async () => {
      assert.match((await h1.shoal('swarm', 'init')).stdout, /is encrypted, .* 51840 and 51841\/udp/);
      await join();
      await createDatabase();
      await askDatabase(h2);
    });
    for (const words of [rows, password, 'HTTP/1.']) safety.ok(!bytes.includes(words), words);
  });
});
