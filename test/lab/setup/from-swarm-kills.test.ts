/**
 * `shoal setup --from-swarm` is killed twice at each step: once it is undone, and once it is continued. Each test begins and ends with the Swarm.
 * SHOAL_KILL_STEPS=3,4 selects steps by their numbers.
 */
import assert from 'node:assert/strict';
import { assertApplicationWorks, assertTakenOver, takeSnapshot } from './swarm/checks.ts';
import { SwarmLab, swarmLabMissing } from './swarm/swarm-lab.ts';
import { fromSwarm, killAt, undo } from './swarm/takeover.ts';

interface Step {
  readonly text: string;
  /** The step is printed only for hosts without Shoal. */
  readonly installs?: true;
  /** The step at which the test's last --undo is killed. */
  readonly undoStep?: string;
}

const steps: readonly Step[] = [
  { text: 'sending the package', installs: true },
  { text: 'installing', installs: true },
  { text: 'reading the secrets' },
  { text: 'pausing the Swarm’s nodes', undoStep: 'leaving the Shoal cluster' },
  { text: 'stopping the Swarm’s tasks' },
  { text: 'leaving the Swarm' },
  { text: 'creating the cluster', undoStep: 'restoring the Swarm’s state' },
  { text: 'joining as a manager' },
  { text: 'joining as a worker' },
  { text: 'importing', undoStep: 'starting the Swarm’s tasks' },
  { text: 'waiting for the services' },
  { text: 'running shoal doctor' },
];
const selected = process.env.SHOAL_KILL_STEPS?.split(',').map(Number);
const undone = /The Swarm runs again\.|nothing to undo/i;

/** An installation outlives the command that started it, so apt waits for its lock. */
const purge = `if dpkg -s shoal >/dev/null 2>&1 || pgrep -x 'apt-get|dpkg'; then
    apt-get -o DPkg::Lock::Timeout=300 purge --yes shoal || ! dpkg -s shoal
  fi; rm -rf /var/cache/shoal-setup`;

describe('lab: shoal setup --from-swarm is killed', function () {
  this.timeout(20 * 60_000);
  const lab = new SwarmLab('shoal-from-swarm-kills', 'full');

  before(async function () {
    if (swarmLabMissing()) return this.skip();
    await lab.up();
  });
  after(async () => {
    if (!swarmLabMissing()) await lab.down();
  });

  for (const [index, { text, installs, undoStep }] of steps.entries()) {
    if (selected && !selected.includes(index + 1)) continue;
    const kill = async () => {
      if (installs) await lab.onHosts(purge);
      return killAt(lab, '--yes', text);
    };

    it(`is undone and continued after a kill at step ${index + 1}, ${text}`, async () => {
      const first = await takeSnapshot(lab, 'swarm');
      await kill();
      assert.match(await fromSwarm(lab, '--undo --yes'), undone);
      await assertApplicationWorks(lab, 'swarm', first);

      const second = await takeSnapshot(lab, 'swarm');
      const output = (await kill()) + (await fromSwarm(lab, '--yes'));
      await assertTakenOver(lab, second, output);

      if (!undoStep) return undo(lab);
      await killAt(lab, '--undo --yes', undoStep);
      assert.match(await fromSwarm(lab, '--undo --yes'), undone);
      await assertApplicationWorks(lab, 'swarm', first);
    });
  }
});
