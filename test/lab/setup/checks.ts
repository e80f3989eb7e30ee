/** What must hold after `shoal setup`. */
import assert from 'node:assert/strict';
import type { DebianHost } from '../debian/debian-lab.ts';
import { waitFor } from '../lab.ts';
import { safety } from '../safety.ts';
import { commandLines } from './command-log.ts';
import type { SetupLab } from './setup-lab.ts';
import { sudoPassword } from './trait-table.ts';

/** Returns a command for the workstation that needs no terminal. */
export function setupCommand(...words: readonly string[]): string {
  return `shoal setup --sudo-password-stdin ${words.join(' ')} <sudo-password 2>&1`;
}

/** Nothing here waits, because the cluster must be complete when the command ends. The first three hosts are the managers. */
export async function assertClusterIsComplete(lab: SetupLab, hosts: readonly DebianHost[]): Promise<void> {
  const nodes = await lab.workstation.shell(
    "shoal node ls --format '{{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}}'",
  );
  const names = await Promise.all(hosts.map((host) => host.shell('hostname')));
  assert.deepEqual(
    nodes.replace('Leader', 'Reachable').split(/ *\n/).sort(),
    names.map((name, index) => `${name} Ready Active${index < 3 ? ' Reachable' : ''}`).sort(),
  );
  const installed = `dpkg --audit; systemctl is-active docker shoald
    for program in docker haproxy keepalived rsync restic drbdadm mkfs.ext4 wg; do command -v $program >/dev/null; done`;
  for (const host of hosts) assert.equal(await host.shell(installed), 'active\nactive', host.name);
  for (const host of hosts) {
    for (const { check } of lab.serverOf(host).traits) if (check) await host.shell(check);
  }
  assert.match(await lab.workstation.shell('shoal doctor'), /nothing found/);
}

/** Gives the hosts the image busybox:lab, whose /www/index.html has the host's name. */
export function loadImage(hosts: readonly DebianHost[]): Promise<unknown> {
  const script = `install -D /mnt/busybox /srv/image/bin/busybox; /srv/image/bin/busybox --install /srv/image/bin
    mkdir /srv/image/www; hostname >/srv/image/www/index.html; tar -C /srv/image -c . | docker import - busybox:lab`;
  return Promise.all(hosts.map((host) => host.shell(script)));
}

/** Returns the page at the published port 8080 of `host`, as soon as there is one. */
export async function publishedPage(lab: SetupLab, { address }: DebianHost): Promise<string> {
  const request = () => lab.onSwitch('curl', '-sSf', '--noproxy', '*', '-m', '5', `http://${address}:8080/`);
  return (await waitFor(`the published port on ${address}`, 60_000, request)).stdout.trim();
}

/** Searches `output`, and the command lines, journals and temporary files of the hosts and the workstation, for sudo's password and for join tokens. */
export async function assertNoSecretIsShown(lab: SetupLab, output: string, hosts = lab.hosts): Promise<void> {
  const secret = new RegExp(`.*(${sudoPassword.split(' ')[0]}|SWMTKN-1-\\w).*`);
  const assertClean = (text: string, where: string) => safety.equal(secret.exec(text)?.[0], undefined, where);
  assertClean(output, 'the output');
  for (const host of [...hosts, lab.workstation.host]) {
    assertClean(commandLines(lab, host), `the command lines of ${host.name}`);
    const files = 'find /tmp /var/tmp /var/log -type f -size -1024k ! -name command-lines -exec cat {} +';
    assertClean(
      await host.shell(`journalctl --sync; journalctl --all -o export; ${files}`),
      `the logs of ${host.name}`,
    );
  }
  assert.match(commandLines(lab, lab.hosts[2]!), /^sudo /m, 'the record has the commands of setup');
  assert.match(commandLines(lab, lab.workstation.host), /^ssh /m);
}
