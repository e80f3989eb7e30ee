/** What must hold after `shoal setup`. */
import assert from 'node:assert/strict';
import type { DebianHost } from '../debian/debian-lab.ts';
import { commandLines } from './command-log.ts';
import { type SetupHost, type SetupLab, sudoPassword } from './setup-lab.ts';

/** Three new servers: a plain one, one with ufw, and one that is reached through sudo. */
export const newServers: readonly SetupHost[] = [
  { root: 'bare' },
  { root: 'bare', hasUfw: true },
  { root: 'bare', needsSudo: true },
];

/** Returns a command for the workstation that needs no terminal. */
export function setupCommand(...words: readonly string[]): string {
  return `shoal setup --sudo-password-stdin ${words.join(' ')} <sudo-password 2>&1`;
}

/** Nothing here waits, because the cluster must be complete when the command ends. The first three hosts are the managers. */
export async function assertClusterIsComplete(lab: SetupLab, hosts: readonly DebianHost[]): Promise<void> {
  const nodes = await lab.workstation.shell(
    "shoal node ls --format '{{.Hostname}} {{.Status}} {{.Availability}} {{.ManagerStatus}}'",
  );
  assert.deepEqual(
    nodes.replace('Leader', 'Reachable').split(/ *\n/).sort(),
    hosts.map(({ name }, index) => `${name} Ready Active${index < 3 ? ' Reachable' : ''}`),
  );
  const installed = `dpkg --audit; systemctl is-active docker shoald
    for program in docker haproxy keepalived rsync restic drbdadm mkfs.ext4 wg; do command -v $program >/dev/null; done`;
  for (const host of hosts) assert.equal(await host.shell(installed), 'active\nactive', host.name);
  assert.match(await lab.workstation.shell('shoal doctor'), /nothing found/);
}

/** Searches `output`, and the command lines, journals and temporary files of all machines, for sudo's password and for join tokens. */
export async function assertNoSecretIsShown(lab: SetupLab, output: string): Promise<void> {
  const secret = new RegExp(`.*(${sudoPassword.split(' ')[0]}|SWMTKN-1-\\w).*`);
  const assertClean = (text: string, where: string) => assert.equal(secret.exec(text)?.[0], undefined, where);
  assertClean(output, 'the output');
  for (const host of [...lab.hosts, lab.workstation.host]) {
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
