/** Tests that Shoal respects the administrator's firewall and ports on a host, and that tasks still work. */
import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { formCluster } from '../cluster.ts';
import { Lab, type LabHost, labMissing, repositoryRoot, waitFor } from '../lab.ts';
import { create, idle, waitForRunning, webServer } from '../requests.ts';

describe('lab: the firewall and ports of a host', () => {
  let lab: Lab;
  let first: LabHost;
  let second: LabHost;
  const on = (host: LabHost) => ['--constraint', `node.hostname==${host.name}`, '--stop-grace-period', '1s'];

  before(async function () {
    if (labMissing()) return this.skip();
    lab = await Lab.up(2, 'shoal-firewalls', { LAB_FIREWALL: 'off' });
    [first, second] = [lab.host(1), lab.host(2)];
    await formCluster(lab, 1);
    await first.shoal('network', 'create', '-d', 'overlay', 'plain');
    await first.shoal('network', 'create', '-d', 'overlay', '--opt', 'encrypted', 'hidden');
    await create(first, 'mesh', '--network', 'hidden', '-p', '8080:80', ...on(second), ...webServer('mesh'));
    const hostPort = ['-p', 'mode=host,published=9091,target=80'];
    await create(first, 'direct', '--network', 'plain', ...hostPort, ...on(second), ...webServer('direct'));
    await create(first, 'client', '--network', 'plain', '--network', 'hidden', ...on(first), ...idle);
    await Promise.all(['mesh', 'direct', 'client'].map((name) => waitForRunning(first, name, 1)));
  });

  after(async () => {
    await lab?.down();
  });

  const outside = async (...command: string[]) => (await lab.script('exec', 'sw', ...command)).stdout.trim();
  const inClient = async (...command: string[]) =>
    (await first.shoal('task', 'exec', 'client.1', ...command)).stdout.trim();
  const fetched = (port: number) =>
    outside('curl', '-sm', '2', `${second.address}:${port}`).catch(() => 'closed');

  /** Whether the task has received datagrams on a port where no program listens, according to the kernel's counters. */
  async function hasDatagrams(service: string): Promise<boolean> {
    const { stdout } = await first.shoal('task', 'exec', `${service}.1`, 'cat', '/proc/net/snmp');
    return /^Udp: \d+ [1-9]/m.test(stdout);
  }

  it('a rule in DOCKER-USER blocks the published ports of tasks, as it does for other containers', async () => {
    await second.engine('run', '-d', '-p', '9090:80', ...webServer('container'));
    const all = async () => (await Promise.all([9090, 8080, 9091].map(fetched))).join();
    await waitFor('all ports to answer', 30_000, async () => (await all()) === 'container,mesh,direct');
    const rule = ['DOCKER-USER', '-i', 'eth0', '-s', '10.77.0.1', '-j', 'DROP'];
    await second.exec('iptables', '-I', ...rule);
    assert.equal(await all(), 'closed,closed,closed');
    await second.exec('iptables', '-D', ...rule);
    assert.equal(await all(), 'container,mesh,direct');
  });

  it("the manual's nftables table blocks one published port", async () => {
    const commands = readFileSync(join(repositoryRoot, 'docs/networks.md'), 'utf8').match(
      /^ {4}nft add .*/gm,
    )!;
    const both = async () => (await Promise.all([8080, 9091].map(fetched))).join();
    await second.exec('sh', '-ec', commands.join('\n'));
    assert.equal(await both(), 'closed,direct');
    await second.exec('nft', 'delete', 'table', 'inet', 'own');
    assert.equal(await both(), 'mesh,direct');
  });

  it('a UDP client that was already sending before the port was published reaches the task without changing its source port', async () => {
    const send = `const s = require('dgram').createSocket('udp4').bind(40001); let left = 300;
      setInterval(() => (left-- > 0 ? s.send('x', 5515, '${first.address}') : process.exit()), 200)`;
    const pid = await outside(
      'sh',
      '-c',
      `${process.execPath} -e "$1" >/dev/null 2>&1 & echo $!`,
      'sh',
      send,
    );
    await waitFor('the flow to be tracked', 30_000, async () =>
      (await first.exec('conntrack', '-L', '-p', 'udp', '--dport', '5515')).stdout.includes('40001'),
    );
    await create(first, 'syslog', '-p', '5515:514/udp', ...on(second), ...idle);
    await waitForRunning(first, 'syslog', 1);
    await waitFor('datagrams to arrive', 20_000, () => hasDatagrams('syslog'));
    await outside('kill', pid);
  });

  it('a container and services can publish port 53, and tasks still resolve names', async () => {
    await first.engine('run', '--rm', '-p', '53:53/udp', '-p', '53:53', 'busybox:lab', 'true');
    for (const mode of ['host', 'ingress']) {
      const name = `dns-${mode}`;
      const ports = ['tcp', 'udp'].flatMap((protocol) => [
        '-p',
        `mode=${mode},published=53,target=80,protocol=${protocol}`,
      ]);
      await create(first, name, ...ports, ...on(first), ...webServer(name));
      await waitFor(`${name} to answer`, 60_000, async () => {
        await outside('bash', '-c', `echo >/dev/udp/${first.address}/53`);
        return (
          (await outside('curl', '-sm', '2', `${first.address}:53`)) === name && (await hasDatagrams(name))
        );
      });
      assert.equal(await inClient('wget', '-qO-', 'direct'), 'direct');
      await first.shoal('service', 'rm', name);
      await waitFor('its container to be gone', 60_000, async () => {
        return (await first.engine('ps', '-q', '--filter', `name=${name}`)).stdout === '';
      });
    }
  });

  it('DNS and encrypted networks keep working when a firewall is enabled with only the documented ports open', async () => {
    await lab.setName('wiki.lab.test', '192.0.2.80');
    for (const [host, peer] of [
      [first, second],
      [second, first],
    ] as const) {
      const rules = `for tool in iptables ip6tables; do
          $tool -A INPUT -i lo -j ACCEPT; $tool -A INPUT -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT
        done
        iptables -A INPUT -s ${peer.address} -p tcp --dport 2377 -j ACCEPT
        iptables -A INPUT -s ${peer.address} -p udp -m multiport --dports 4789,51840,51841 -j ACCEPT
        iptables -P INPUT DROP; ip6tables -P INPUT DROP; conntrack -D -p udp || true`;
      await host.exec('sh', '-ec', rules);
    }
    for (const name of ['direct', 'mesh']) {
      await waitFor(
        `${name} to answer`,
        40_000,
        async () => (await inClient('timeout', '3', 'wget', '-qO-', name)) === name,
      );
    }
    assert.match(await inClient('nslookup', '-type=a', 'wiki.lab.test'), /192\.0\.2\.80/);
    assert.equal(await fetched(8080), 'mesh');
  });
});
