/** `shoal setup` on rented servers behind 1:1 NAT, which don't share a private network. The tests build on each other. */
import assert from 'node:assert/strict';
import { debianLabMissing } from '../debian/debian-lab.ts';
import { waitFor } from '../lab.ts';
import { assertClusterIsComplete, setupCommand } from './checks.ts';
import { SetupLab } from './setup-lab.ts';

const lab = new SetupLab('shoal-setup-nat', [[], ['ufw'], []]);
const { workstation, hosts } = lab;
const payload = 'HIDDEN-FROM-THE-WIRE';

/** Host N gets 192.168.N.2, and the switch takes over its former address. */
async function moveBehindNat(): Promise<void> {
  // A bridge without a fixed MAC address takes that of a port, and would change it when the port leaves.
  await lab.onSwitch('sh', '-ec', "ip link set br0 address $(ip -brief link show br0 | awk '{ print $3 }')");
  await lab.onSwitch(
    'sh',
    '-ec',
    `sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.br0.send_redirects=0
    nft add table ip router
    nft add chain ip router destinations '{ type nat hook prerouting priority dstnat; }'
    nft add chain ip router sources '{ type nat hook postrouting priority srcnat; }'
    nft add chain ip router forwarding '{ type filter hook forward priority 0; }'
    nft add rule ip router forwarding ct original ip daddr 192.168.0.0/16 drop`,
  );
  for (const [index, host] of hosts.entries()) {
    const lan = `192.168.${index + 1}`;
    await host.shell(`sed -i 's#^Address=.*#Address=${lan}.2/24#; s#^Gateway=.*#Gateway=${lan}.1#' /etc/systemd/network/eth0.network
      sed -i 's/^${host.address} /${lan}.2 /' /etc/hosts; systemctl restart systemd-networkd`);
    await lab.onSwitch(
      'sh',
      '-ec',
      `ip link add lan${index} type bridge forward_delay 0; ip addr add ${lan}.1/24 dev lan${index}
      ip link set lan${index} up; ip link set d-${host.name} master lan${index}; ip addr add ${host.address}/32 dev br0
      nft add rule ip router destinations ip daddr ${host.address} dnat to ${lan}.2
      nft add rule ip router sources ip saddr ${lan}.2 snat to ${host.address}`,
    );
    await waitFor(`ssh to ${host.name}`, 30_000, () => workstation.shell(`ssh root@${host.address} echo ok`));
  }
}

describe('lab: shoal setup behind 1:1 NAT', function () {
  this.timeout(10 * 60_000);
  this.bail(true);

  before(async function () {
    if (debianLabMissing()) return this.skip();
    await lab.up();
    await moveBehindNat();
  });
  after(async () => {
    if (!debianLabMissing()) await lab.down();
  });

  it('creates an encrypted cluster of three managers at the addresses that ssh used', async () => {
    await workstation.shell(setupCommand('--open-ports', ...lab.destinations));
    await assertClusterIsComplete(lab, hosts);
    assert.equal(
      await workstation.shell("shoal node inspect h1 h2 h3 --format '{{.ManagerStatus.Addr}}'"),
      hosts.map(({ address }) => `${address}:2377`).join('\n'),
    );
  });

  it('builds and runs a Compose project, whose traffic between the hosts is encrypted', async () => {
    const compose = `services:
  web:
    build: .
    ports: ['8080:80']
    deploy: { placement: { constraints: [node.hostname==h2] } }`;
    await hosts[0]!.shell(`mkdir app; cd app; cp /mnt/busybox .; echo ${payload} >index.html
      printf '%s\\n' 'FROM scratch' 'COPY . /' 'CMD ["/busybox", "httpd", "-f", "-h", "/"]' >Dockerfile
      echo "${compose}" >compose.yml; shoal compose up --build -d`);
    const capture = `${lab.dataDir}/capture.pcap`;
    const record = `tcpdump -i any -U --immediate-mode -Z root -w ${capture} udp >/dev/null 2>&1 &`;
    await lab.onSwitch('sh', '-c', record);
    const captured = () => lab.onSwitch('tcpdump', '-nAr', capture);
    await waitFor('the capture to begin', 30_000, captured);
    for (const { address } of hosts) {
      const request = `exec 3<>/dev/tcp/${address}/8080; printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3; timeout 5 cat <&3`;
      await waitFor(`the published port on ${address}`, 60_000, async () =>
        (await workstation.shell(request)).endsWith(payload),
      );
    }
    const { stdout } = await captured();
    assert.match(stdout, /\.5184[01]: UDP/);
    assert.ok(!stdout.includes(payload));
  });

  it('finds nothing missing in a second run', async () => {
    assert.match(
      await workstation.shell(setupCommand('--open-ports', ...lab.destinations)),
      /Nothing is missing/,
    );
  });
});
