/** Kills `shoal setup` while a host is in the middle of a step. */
import assert from 'node:assert/strict';
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { waitClosely } from '../lab.ts';
import { assertClusterIsComplete, assertNoSecretIsShown, setupCommand } from './checks.ts';
import { commandLines } from './command-log.ts';
import type { SetupLab } from './setup-lab.ts';

export interface KillPoint {
  readonly name: string;
  readonly isReached: (lab: SetupLab) => boolean;
  /** Whether the ssh processes die too, as when the user's machine fails. Otherwise they outlive the command. */
  readonly killsSsh: boolean;
}

const hasRun = (index: number, command: RegExp) => (lab: SetupLab) =>
  command.test(commandLines(lab, lab.hosts[index]!));
const hasFile = (index: number, path: string) => (lab: SetupLab) =>
  existsSync(join(lab.dataDir, lab.hosts[index]!.name, 'changes', path));

/** The points are in the order of a run. The first host must be bare, and the second must have ufw. */
export const killPoints: readonly KillPoint[] = [
  { name: 'ufw gets its first rule', isReached: hasRun(1, /^\S*python3 \S*ufw allow/m), killsSsh: false },
  { name: 'the package is sent', isReached: hasFile(0, '/var/cache/shoal-setup'), killsSsh: true },
  { name: 'dpkg unpacks Docker', isReached: hasRun(0, /^dpkg-deb .*docker\.io_/m), killsSsh: true },
  { name: 'the cluster is created', isReached: hasRun(0, /^\S*node .* swarm init/m), killsSsh: false },
  { name: 'the second manager joins', isReached: hasFile(1, '/var/lib/shoal/node.json'), killsSsh: true },
];

const command = (lab: SetupLab) => setupCommand('--open-ports', ...lab.destinations);

/** Runs the command until it reaches `point`, and returns its output. */
export async function runAndKill(lab: SetupLab, point: KillPoint): Promise<string> {
  assert.equal(point.isReached(lab), false, 'an earlier run has already passed this point');
  // The shell waits for the end of its input, because starting another program for the kill would take too long.
  const script = `setsid ${command(lab)} &
    read -r || true; kill -KILL -- ${point.killsSsh ? '-' : ''}$! || true; wait $!`;
  const [program, ...words] = lab.workstation.host.command(script, 'user');
  const child = spawn(program!, words, { stdio: ['pipe', 'pipe', 'ignore'] });
  const ended = Promise.all([text(child.stdout), once(child, 'exit')]);
  const isReached = await waitClosely(point.name, 240_000, () => point.isReached(lab)).catch(() => false);
  child.stdin.end();
  const [output, [status]] = await ended;
  assert.deepEqual({ isReached, status }, { isReached: true, status: 128 + 9 }, output);
  return output;
}

export async function assertNextRunCompletes(lab: SetupLab, earlierOutput: string): Promise<void> {
  const output = await lab.workstation.shell(command(lab));
  await assertClusterIsComplete(lab, lab.hosts);
  await assertNoSecretIsShown(lab, `${earlierOutput}${output}`);
}
