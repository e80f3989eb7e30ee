/** Tests `doctor` against the real ufw, firewalld and nftables service of Debian 13. Each fault is caused on h2. */
import assert from 'node:assert/strict';
import type { Finding } from '../../../cli/diagnosis/finding.ts';
import { waitFor } from '../lab.ts';
import { type DebianHost, DebianLab, debianLabMissing } from './debian-lab.ts';
import { buildDebianPackage } from './debian-package.ts';

const minuteMs = 60_000;

describe('lab: doctor and the firewalls of Debian 13', function () {
  this.timeout(8 * minuteMs);
  this.bail(true);
  const lab = new DebianLab('shoal-debian-doctor', ['trixie/full', 'trixie/full']);
  const [h1, h2] = lab.hosts as [DebianHost, DebianHost];

  before(async function () {
    this.timeout(15 * minuteMs);
    if (debianLabMissing()) return this.skip();
    await lab.up();
    await buildDebianPackage(lab.sharedDir);
    const install = `apt-get install --yes /mnt/*.deb
      install -D ${lab.share('/bin/busybox')} image/bin/busybox; tar -C image -c . | docker import - busybox:lab`;
    await Promise.all(lab.hosts.map((host) => host.shell(install)));
    await h1.shell(
      `shoal swarm init --encrypt=false --advertise-addr ${h1.address} --dispatcher-heartbeat 5s`,
    );
    await h2.shell(
      `shoal swarm join --token ${await h1.shell('shoal swarm join-token -q worker')} ${h1.address}`,
    );
    await h1.shell(`shoal network create -d overlay --opt encrypted secret
      shoal service create --name web --mode global --network secret --stop-grace-period 0s busybox:lab busybox sleep 9999`);
    await repair();
  });

  after(async () => {
    if (!debianLabMissing()) await lab.down();
  });

  /** Waits until doctor reports exactly the expected findings, and runs each finding's printed command on h2. */
  async function repair(...expected: RegExp[]): Promise<void> {
    const found = await waitFor(`the findings [${expected}]`, 2 * minuteMs, async () => {
      // Checks that the tasks run, because doctor finds nothing without running tasks.
      assert.equal(await h1.shell("shoal service ls --format '{{.Replicas}}'"), '2/2');
      const all: Finding[] = JSON.parse(await h1.shell('shoal doctor --format json || true'));
      // A restart of nftables also deletes Shoal's own rules, and the note of their repair stays for a while.
      const findings = all.filter(({ kind }) => kind !== 'repair');
      const lines = findings.map(({ where, what, remedy }) => `${where}: ${what} → ${remedy}`);
      assert.equal(lines.length, expected.length, lines.join('\n'));
      for (const [at, pattern] of expected.entries()) assert.match(lines[at]!, pattern);
      return findings;
    });
    for (const { advice } of found) {
      assert.equal(advice[0]!.Host, 'h2');
      await h2.shell(advice[0]!.Command!);
    }
  }

  /** Checks that h2 hears the holder of an entry address through its firewall, and then takes the address over. */
  async function expectOneHolder(): Promise<void> {
    const address = h1.address.replace(/\d+$/, '100');
    const holds = async (host: DebianHost) => (await host.shell(`ip -o address show to ${address}`)) !== '';
    await h2.shell('conntrack -D -p 112 || true');
    await h1.shell(
      `shoal node update --label-add shoal.routes=false h2; shoal swarm update --entry-address ${address}`,
    );
    await waitFor('h1 to hold the address', minuteMs, () => holds(h1));
    const since = await h2.shell('date +@%s');
    await h1.shell('shoal node update --label-rm shoal.routes h2');
    // A node that hears no holder claims the address after 3.2 s.
    await h2.shell('until pgrep -x keepalived; do sleep 0.2; done; sleep 5');
    const log = await h2.shell(`journalctl -t Keepalived_vrrp --since ${since}`);
    assert.ok(log.includes('BACKUP') && !log.includes('MASTER'), log);
    assert.match(
      await h2.shell('cat /proc/$(pgrep -o -x keepalived)/cgroup'),
      /shoal-entry-address-\d+\.scope/,
    );
    assert.equal(await h2.shell('systemctl is-active keepalived || true'), 'inactive');
    await h1.shell('shoal node update --label-add shoal.routes=false h1');
    await waitFor('h2 to take over', minuteMs, async () => (await holds(h2)) && !(await holds(h1)));
    await h1.shell('shoal node update --label-rm shoal.routes h1');
    await repair();
    await h1.shell("shoal swarm update --entry-address ''");
  }

  const closedPorts = (command: string) =>
    [4789, 51840, 51841].map(
      (port) => new RegExp(`^h2: ${port}/udp .* → to open the port, on h2: ${command}`),
    );

  it('doctor prints the ufw commands that open the closed ports', async () => {
    await h2.shell('ufw --force enable');
    await repair(...closedPorts(`ufw allow proto udp from ${h1.address} `));
    await repair();
    await expectOneHolder();
    await h2.shell('ufw disable');
  });

  it('doctor reports that a restart of nftables has removed the NAT rules', async () => {
    await h2.shell('systemctl restart nftables');
    await repair(
      /^h2: .* NAT rules for secret are missing.* → to create them again, on h2: systemctl restart docker/,
    );
    await repair();
  });

  it('doctor reports the problem when firewalld started after Docker and lacks the zone from Shoal’s Debian package', async () => {
    await h2.shell('rm /usr/lib/firewalld/zones/shoal.xml; systemctl start firewalld');
    await repair(...closedPorts('firewall-cmd '));
    await repair(
      /^h2: connections between its tasks and those on h1 fail, .* firewalld was started after Docker/,
    );
    await repair();
    await expectOneHolder();
  });
});
