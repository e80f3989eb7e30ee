/**
 * `shoal setup` turns three Debian 13 servers with sudo users into a cluster. One of them then dies, and a fourth replaces it. The tests build on each
 * other.
 */
import assert from 'node:assert/strict';
import { speedLimit } from '../../speed.ts';
import { type DebianHost, debianLabMissing } from '../debian/debian-lab.ts';
import { firstStep } from '../debian/documented-commands.ts';
import {
  assertClusterIsComplete,
  assertNoSecretIsShown,
  loadImage,
  publishedPage,
  setupCommand,
} from './checks.ts';
import { recordCommandLines } from './command-log.ts';
import { deadManagerTests } from './dead-manager.ts';
import { SetupLab } from './setup-lab.ts';
import { sudoPassword } from './trait-table.ts';

const minuteMs = 60_000;
const lab = new SetupLab('shoal-setup', [
  ['no-docker', 'sudo', 'fish', 'banner', 'control-master'],
  ['no-docker', 'sudo-rs', 'greeting', 'remote-command', 'ufw', 'noexec-tmp'],
  ['sudo-password', 'tcsh', 'strict-umask', 'hardened-sshd', 'local-forward', 'apt-locked'],
  ['docker-in-use', 'zsh', 'login-warning', 'missing-locale'],
]);
const { workstation } = lab;
const [h1, h2, h3, h4] = lab.hosts as [DebianHost, DebianHost, DebianHost, DebianHost];
const servers = [h1, h2, h3];
const destinations = lab.destinations.slice(0, 3);

/** Describes the files, daemons and firewall of each host, and the user's saved connection. */
function describeMachines(hosts: readonly DebianHost[]): Promise<string[]> {
  // sudo creates that file when it first accepts a password.
  const files = "-type f ! -name .sudo_as_admin_successful -printf '%p %T@\\n' | sort";
  const script = `find /etc /root /home /opt /usr/local /tmp /var/tmp /var/lib/{apt,dpkg} ${files}
    systemctl show -p InvocationID docker shoald; ufw status`;
  const saved = workstation.shell('grep -rs . .shoal .docker | sort || true');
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
    for (const host of [h1, h2]) assert.equal(await host.shell('command -v docker curl || true'), '');
  });
  after(async () => {
    if (!debianLabMissing()) await lab.down();
  });

  it('is recommended first on a machine without a daemon or a saved connection', async () => {
    const output = await workstation.shell('shoal node ls 2>&1 || true');
    assert.match(output, /nothing listens there\. To create a cluster .* run "shoal setup"/);
  });

  it('reports the faults of all hosts together, and changes nothing', async () => {
    await Promise.all([
      h1.shell('usermod -aG sudo admin; mv /etc/sudoers.d/admin .'),
      h3.shell(
        'systemctl stop docker docker.socket; systemd-run --unit other --socket-property ListenStream=2377 true',
      ),
      h4.shell(`hostname h3; docker swarm init --advertise-addr ${h4.address}`),
    ]);
    const before = await describeMachines(lab.hosts);
    const [first, ...others] = lab.destinations;
    const output = await workstation.shell(
      `${setupCommand(...others, first!, 'root@10.0.0.1')} || echo status $?`,
    );
    const after = await describeMachines(lab.hosts);
    await Promise.all([
      h1.shell('mv admin /etc/sudoers.d'),
      h3.shell('systemctl stop other.socket; systemctl enable --now docker'),
      h4.shell('hostname h4; docker swarm leave --force'),
    ]);
    for (const fault of [
      /10.0.0.11: sudo refused the password/,
      /10.0.0.12: its firewall blocks the other hosts: add --open-ports, .*\n +ufw allow /,
      /10.0.0.13: another program uses 2377\/tcp/,
      /10.0.0.13: Docker is installed, but not running/,
      /10.0.0.14: its Docker is in a Swarm/,
      /10.0.0.14: it has the host name of 10.0.0.13/,
      /10.0.0.1: .*Connection refused/,
      /nothing was changed.*status 1$/s,
    ])
      assert.match(output, fault);
    assert.deepEqual(after, before);
  });

  it('prints its plan and changes nothing with --dry-run', async () => {
    const before = await describeMachines(servers);
    const output = await workstation.shell(setupCommand('--dry-run', '--open-ports', ...destinations));
    for (const { address } of [h1, h2]) assert.match(output, new RegExp(`${address}: install docker.io`));
    assert.equal(output.match(/add admin to the group docker, which amounts to root/g)?.length, 3, output);
    assert.deepEqual(await describeMachines(servers), before);
  });

  it('creates the cluster with the tutorial’s command, which asks about a host key and for sudo’s password', async () => {
    await workstation.shell(`ssh-keygen -R ${h2.address}`);
    const terminal = workstation.terminal(firstStep('2. Create the cluster'));
    await terminal.until(/continue connecting/);
    terminal.type('yes\r');
    await terminal.until(/Password for sudo/);
    terminal.type(`${sudoPassword}\r`);
    assert.equal(await terminal.ended, 0, terminal.shown);
    assert.match(terminal.shown, /10.0.0.13: .*waiting for another package manager/);
    await assertClusterIsComplete(lab, servers);
    await assertNoSecretIsShown(lab, terminal.shown);
  });

  it('leaves ufw on or off, and opens the cluster’s port only for the nodes', async () => {
    const states = await Promise.all(servers.map((host) => host.shell('ufw status | sed -n 1p')));
    assert.deepEqual(states, ['Status: inactive', 'Status: active', 'Status: inactive']);
    const connect = `timeout 1 bash -c '</dev/tcp/${h2.address}/2377' && echo open || echo closed`;
    assert.deepEqual([await h1.shell(connect), await workstation.shell(connect)], ['open', 'closed']);
  });

  it('leaves a cluster that runs a service, and hosts that can build images', async () => {
    await loadImage(servers);
    await workstation.shell(`shoal service create --name web --constraint node.hostname==h2 --publish 8080:80 \
      --stop-grace-period 0s busybox:lab sh -c 'httpd -h /www; while sleep 1; do echo tick; done'`);
    for (const host of servers) assert.equal(await publishedPage(lab, host), 'h2');
    await h1.shell('docker compose version; docker buildx version');
  });

  it('changes nothing in a second run', async () => {
    const describeAll = () =>
      Promise.all([
        describeMachines(servers),
        workstation.shell(`shoal node inspect h1 h2 h3 --format '{{.ID}} {{json .Spec}}'
          shoal info --format '{{json .Swarm.Cluster}}'; shoal service ps --quiet web`),
      ]);
    const before = await describeAll();
    const beganMs = performance.now();
    const output = await lab.withPriority(() =>
      workstation.shell(setupCommand('--open-ports', ...destinations)),
    );
    const tookMs = performance.now() - beganMs;
    assert.match(output, /Nothing is missing/);
    speedLimit('the second run', tookMs, 15_000);
    assert.deepEqual(await describeAll(), before);
  });

  describe('when the manager in use loses power', () => deadManagerTests(lab));
});
