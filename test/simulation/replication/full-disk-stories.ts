/** The stories in which a full disk keeps the database from starting. */

import type { Machine } from '../cluster/machine.ts';
import type { Story } from './stories.ts';

function crashContainers({ engine, isOff }: Machine): void {
  for (const { id, phase } of isOff ? [] : engine.states()) if (phase === 'running') engine.exit(id, 1);
}

export const fullDiskStories: Readonly<Record<string, Story>> = {
  async 'full-primary'(stage, primary, secondary) {
    stage.stock(primary, { isDiskFull: true });
    crashContainers(primary);
    await stage.takeover(secondary);
    await stage.recovery();
  },
  async 'full-primary-alone'(stage, primary, secondary) {
    await stage.writes();
    stage.stock(primary, { isDiskFull: true });
    stage.tools.powerOff(secondary);
    await stage.wait(2_000);
    await stage.recovery();
  },
  async 'failover-to-full-disk'(stage, primary, secondary) {
    stage.stock(secondary, { isDiskFull: true });
    stage.tools.powerOff(primary);
    await stage.onStep(secondary, 'mount');
    stage.tools.powerOn(primary);
    await stage.takeover(primary);
    await stage.recovery();
  },
  async 'both-disks-full'(stage, ...members) {
    for (const machine of members) stage.stock(machine, { isDiskFull: true });
    crashContainers(members[0]);
    await stage.wait(10_000);
    stage.stock(members[stage.tools.random.integer(2)]!, { isDiskFull: false });
    await stage.recovery();
  },
};
