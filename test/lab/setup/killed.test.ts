/** One installation is killed five times. Only one of its hosts lacks Docker, which saves time. */
import { debianLabMissing } from '../debian/debian-lab.ts';
import { recordCommandLines } from './command-log.ts';
import { assertNextRunCompletes, killPoints, runAndKill } from './kills.ts';
import { SetupLab } from './setup-lab.ts';

describe('lab: shoal setup is killed again and again', function () {
  this.timeout(10 * 60_000);
  this.bail(true);
  const lab = new SetupLab('shoal-setup-killed', [['no-docker'], ['ufw'], ['sudo-password']]);
  let output = '';

  before(async function () {
    if (debianLabMissing()) return this.skip();
    await lab.up();
    await recordCommandLines(lab);
  });
  after(async () => {
    if (!debianLabMissing()) await lab.down();
  });

  for (const point of killPoints) {
    it(`gets to the point where ${point.name}`, async () => {
      output += await runAndKill(lab, point);
    });
  }

  it('completes the cluster in the next run', () => assertNextRunCompletes(lab, output));
});
