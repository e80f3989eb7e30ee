/** `shoal setup` turns three new Debian 13 servers into a cluster, and adds a fourth. The tests build on each other. */
import assert from 'node:assert/strict';
import { type DebianHost, debianLabMissing } from '../debian/debian-lab.ts';
import { assertClusterIsComplete, assertNoSecretIsShown, newServers, setupCommand } from './checks.ts';
import { recordCommandLines } from './command-log.ts';
import { SetupLab, sudoPassword } from './setup-lab.ts';

const minuteMs = 60_000;
const lab = new SetupLab('shoal-setup', [...newServers, { root: 'full' }]);
const { workstation } = lab;
const [h1, h2, h3, h4] = lab.hosts as [DebianHost, DebianHost, DebianHost, DebianHost];
const servers = [h1, h2, h3];
const destinations = lab.destinations.slice(0, 3);

/** Describes the files, daemons and firewall of each host, and the user's saved connection. */
function describeMachines(hosts: readonly DebianHost[]): Promise<string[]> {
  const files = "-type f -printf '%p %T@\\n' | sort";
  const script = `find /etc /root /home /opt /usr/local /tmp /var/tmp /var/lib/{apt,dpkg} ${files}
    systemctl show -p InvocationID docker shoald; ufw status`;
  const saved = workstation.shell(`[ ! -e .shoal ] || find .shoal ${files}`);
  return Promise.all([saved, ...hosts.map((host) => host.shell(script))]);
}

describe('lab: shoal setup', function () {
  this.timeout(10 * minuteMs);
  this.bail(true);

  before(async function () {
    this.timeout(15 * minuteMs);
    if (debianLabMissing()) return this.skip();
    await lab.up();
    await recordCommandLines(lab);
    assert.equal(await workstation.shell('command -v dpkg-deb docker ar xz || true'), '');
    for (const host of servers) assert.equal(await host.shell('command -v docker curl || true'), '');
  });
  after(async () => {
    if (!debianLabMissing()) await lab.down();
  });

  it('changes nothing with --dry-run', async () => {
    const before = await describeMachines(servers);
    await workstation.shell(setupCommand('--dry-run', '--open-ports', ...destinations));
    assert.deepEqual(await describeMachines(servers), before);
  });

  it('turns three new servers into a cluster, and asks for sudo’s password on the terminal', async () => {
    const terminal = workstation.terminal(`shoal setup --open-ports ${destinations.join(' ')}`);
    await terminal.until(/password/i);
    terminal.type(`${sudoPassword}\r`);
    assert.equal(await terminal.ended, 0, terminal.shown);
    await assertClusterIsComplete(lab, servers);
    await assertNoSecretIsShown(lab, terminal.shown);
  });

  it('adds a host', async () => {
    await workstation.shell(setupCommand(...lab.destinations, '--open-ports'));
    await assertClusterIsComplete(lab, [...servers, h4]);
  });
});
