/**
 * An application behind a WireGuard sidecar sends nothing outside of the tunnel. The switch is both the VPN's server and the internet, and counts how
 * the application's packets arrive. Needs a manager and a worker. The tests build on each other.
 */
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { needsCompose } from '../../cli/compose/plugin.ts';
import { ProjectFolder, shoalCompose } from '../../cli/compose/project-folder.ts';
import { waitForNodes } from '../cluster.ts';
import { type Lab, type LabHost, waitFor } from '../lab.ts';
import { safety } from '../safety.ts';

const endpoint = '192.0.2.1';
const website = '192.0.2.80';

const output = (program: string, words: string[], input = '') =>
  String(execFileSync(program, words, { input })).trim();

function keyPair() {
  const secret = output('wg', ['genkey']);
  return { secret, public: output('wg', ['pubkey'], secret) };
}

/** Like wg-quick, it leaves the way out open before the tunnel is up, and opens it again when it stops. */
const sidecarScript = `
gateway=$(ip route | awk '/^default/ { print $3 }')
trap 'ip route replace default via $gateway; sleep 0.3; exit' TERM
sleep 0.5
wireguard-go wg0
echo "$KEY" | wg set wg0 private-key /dev/stdin peer "$PEER" endpoint ${endpoint}:51820 allowed-ips 0.0.0.0/0
ip addr add 172.31.99.2/24 dev wg0
ip link set wg0 up
ip route add ${endpoint} via $gateway
ip route replace default dev wg0
while [ ! -e /crash ]; do sleep 0.1; done
rm /crash
exit 1`;

/** Sends often enough to find a short gap, and also from its published UDP port, as a torrent client does. */
const appScript = `
httpd -p 80 -h /etc
while :; do timeout 1 nslookup -type=a leak.example >/dev/null 2>&1; sleep 0.3; done &
while :; do ping -i 0.01 ${website}; sleep 0.01; done >/dev/null 2>&1 &
while [ ! -e /crash ]; do echo x | nc -u -p 6881 ${website} 9 & sleep 0.1; killall nc; done 2>/dev/null
rm /crash
exit 1`;

/** The last match is for DNS queries whose first label is `leak`. */
const serverScript = `
wireguard-go wg0
echo "$1" | wg set wg0 private-key /dev/stdin listen-port 51820 peer "$2" allowed-ips 172.31.99.2/32
ip addr add 172.31.99.1/24 dev wg0
ip link set wg0 up
ip addr add ${endpoint} dev lo
ip addr add ${website} dev lo
nft 'add table ip vpn; add chain ip vpn seen { type filter hook prerouting priority 0; }'
count() { nft "add counter ip vpn $1; add rule ip vpn seen $2 counter name $1"; }
count tunnelled 'iifname wg0 ip daddr ${website}'
count resolved 'iifname wg0 udp dport 53'
count leaked 'iifname != wg0 ip daddr ${website}'
count leaked 'iifname != wg0 udp dport 53 @th,160,40 0x046c65616b'`;

function writeImage(root: string): void {
  const libraries = output('ldd', ['/usr/bin/wg', '/usr/bin/wireguard-go']).match(/(?<=\s)\/\S+(?= \()/g)!;
  for (const path of new Set(['/usr/bin/wg', '/usr/bin/wireguard-go', '/bin/busybox', ...libraries]))
    cpSync(path, join(root, path), { dereference: true });
  mkdirSync(join(root, 'var/run'), { recursive: true });
  for (const name of ['sh', 'ip', 'awk', 'sleep', 'rm', 'touch', 'grep'])
    symlinkSync('busybox', join(root, 'bin', name));
}

const shell = (script: string) => ['sh', '-c', script.replaceAll('$', () => '$$')];

function projectOf(environment: object) {
  const vpn = {
    image: 'wireguard:lab',
    command: shell(sidecarScript),
    environment,
    cap_add: ['NET_ADMIN'],
    devices: ['/dev/net/tun'],
    extra_hosts: ['provider:192.0.2.7'],
    healthcheck: { test: 'ip route | grep "default dev wg0"' },
    ports: ['8098:80', '6881:6881/udp'],
    restart: 'always',
  };
  const common = { image: 'busybox:lab', init: true, restart: 'always' };
  const app = { ...common, command: shell(appScript), network_mode: 'service:vpn' };
  return { services: { vpn, app } };
}

export function sidecarTests(labOf: () => Lab): void {
  needsCompose();
  let project: ProjectFolder;
  let manager: LabHost;
  let worker: LabHost;
  let environment: object;

  const compose = async (...words: string[]) => {
    const { status, stdout, stderr } = await shoalCompose(manager.shoalSocket, project.path, words);
    assert.equal(status, 0, stderr);
    return stdout.trim();
  };
  const up = () => compose('up', '--wait', '--no-resolve-image');
  const containerOf = async (host: LabHost, service: string) =>
    (await host.engine('ps', '-q', '--filter', `name=tunnel_${service}`)).stdout.trim();
  const crash = async (service: string) =>
    worker.engine('exec', await containerOf(worker, service), 'touch', '/crash');
  const counter = async (name: string) => {
    const { stdout } = await labOf().script('exec', 'sw', 'nft', 'list', 'counter', 'ip', 'vpn', name);
    return Number(/packets (\d+)/.exec(stdout)![1]);
  };
  const startOf = async (host: LabHost) => {
    const id = await containerOf(host, 'app');
    return id && (await host.engine('inspect', '--format', '{{.State.StartedAt}}', id)).stdout;
  };

  /** Waits until the application has started again after `event`, and sends through the tunnel. */
  async function recovers(event: () => Promise<unknown>, host = worker): Promise<void> {
    const before = await startOf(host);
    await event();
    await waitFor('the application', 90_000, async () => ![before, ''].includes(await startOf(host)));
    const sent = await counter('tunnelled');
    await waitFor('its packets', 30_000, async () => (await counter('tunnelled')) > sent + 3);
    safety.equal(await counter('leaked'), 0);
  }

  const published = () =>
    waitFor('the published port', 30_000, async () => {
      const words = ['exec', 'sw', 'curl', '-sfm', '2', `http://${manager.address}:8098/hosts`];
      return (await labOf().script(...words)).stdout;
    });

  before(async () => {
    const lab = labOf();
    [manager, worker] = lab.hosts as [LabHost, LabHost];
    const [server, client] = [keyPair(), keyPair()];
    environment = { KEY: client.secret, PEER: server.public };
    project = new ProjectFolder('tunnel', { 'compose.yaml': projectOf(environment) });
    writeImage(join(project.path, 'image'));
    await lab.script('image', 'wireguard:lab', join(project.path, 'image'));
    await lab.script('exec', 'sw', 'sh', '-ec', serverScript, 'sh', server.secret, client.public);
    await manager.shoal('swarm', 'update', '--allow-privileges', 'devices');
    await manager.shoal('node', 'update', '--availability', 'pause', manager.name);
    await recovers(up);
    await manager.shoal('node', 'update', '--availability', 'active', manager.name);
  });

  after(async () => {
    project?.remove();
    await manager?.shoal('swarm', 'update', '--allow-privileges', 'none');
  });

  it('the application has the sidecar’s ports, names and hosts file, and resolves names through the tunnel', async () => {
    assert.match(await published(), /192\.0\.2\.7\sprovider/);
    const hostsOf = (service: string) => compose('exec', '-T', service, 'grep', '.', '/etc/hosts');
    assert.equal(await hostsOf('app'), await hostsOf('vpn'));
    assert.match(
      await compose('run', '--rm', '-T', '--no-resolve-image', 'app', 'ip', 'route'),
      /default dev wg0/,
    );
    assert.match(await compose('exec', '-T', 'app', 'wget', '-qO-', 'vpn/hosts'), /provider/);
    await waitFor('a query', 30_000, async () => (await counter('resolved')) > 0);
    safety.equal(await counter('leaked'), 0);
  });

  it('nothing leaks in a crash of either container, also without a manager', async () => {
    await manager.killShoald();
    try {
      await recovers(() => crash('app'));
      await recovers(() => crash('vpn'));
    } finally {
      await manager.startShoald();
      await waitForNodes([manager, worker], 1);
    }
  });

  it('nothing leaks in a restart or an update of the sidecar', async () => {
    const startsOnce = async (output: Promise<string>) =>
      assert.doesNotMatch(await output, /Restarting.*app/);
    await recovers(() => startsOnce(compose('restart', 'vpn')));
    project.write('compose.yaml', projectOf({ ...environment, VERSION: '2' }));
    await recovers(() => startsOnce(up()));
    await published();
  });

  it('nothing leaks in a failover', async () => {
    await recovers(() => worker.powerOff(), manager);
    await published();
  });

  it('the application is removed with its sidecar', async () => {
    assert.match(await compose('down', '--dry-run', 'vpn'), /remove service tunnel_app/);
  });
}
