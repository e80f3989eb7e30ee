/** For each point, an installation on three new servers is killed there, and run again. */
import { debianLabMissing } from '../debian/debian-lab.ts';
import { recordCommandLines } from './command-log.ts';
import { assertNextRunCompletes, killPoints, runAndKill } from './kills.ts';
import { SetupLab } from './setup-lab.ts';

describe('lab: shoal setup is killed once', function () {
  this.timeout(10 * 60_000);
  const lab = new SetupLab('shoal-setup-each-kill', [
    ['no-docker'],
    ['no-docker', 'ufw'],
    ['no-docker', 'sudo-password'],
  ]);

  beforeEach(async function () {
    if (debianLabMissing()) return this.skip();
    await lab.up();
    await recordCommandLines(lab);
  });
  after(async () => {
    if (!debianLabMissing()) await lab.down();
  });

  for (const point of killPoints) {
    it(`completes the cluster after a kill while ${point.name}`, async () => {
      await assertNextRunCompletes(lab, await runAndKill(lab, point));
    });
  }
});
