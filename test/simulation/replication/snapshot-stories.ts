/** Stories in which a host returns from a snapshot of its disk. Each ends with the restored copy in use, so that its missing writes would show. */
import type { Machine } from '../cluster/machine.ts';
import type { Stage, Story } from './stories.ts';

/** Ticks show that a snapshot of this age is old. */
const oldMs = 14_000;

/** Takes a snapshot, cuts the power after some writes, and puts the snapshot back. */
async function goBack(stage: Stage, machine: Machine, ageMs: number, ...alsoOff: Machine[]): Promise<void> {
  const putBack = stage.snapshot(machine);
  await stage.wait(ageMs);
  await stage.writes();
  for (const each of [machine, ...alsoOff]) stage.tools.powerOff(each);
  putBack();
}

async function useRestoredCopy(stage: Stage, restored: Machine, other: Machine): Promise<void> {
  await stage.wait(6_000);
  stage.tools.powerOn(restored);
  await stage.until(() => stage.linkOf(restored) === 'established' && stage.isCurrent);
  stage.tools.powerOff(other);
  await stage.takeover(restored);
}

const ofSecondary =
  (ageMs: number): Story =>
  async (stage, primary, secondary) => {
    await goBack(stage, secondary, ageMs);
    await useRestoredCopy(stage, secondary, primary);
  };

const ofPrimary =
  (ageMs: number): Story =>
  async (stage, primary, secondary) => {
    await goBack(stage, primary, ageMs);
    await useRestoredCopy(stage, primary, secondary);
  };

export const snapshotStories: Readonly<Record<string, Story>> = {
  'old-snapshot-of-secondary': ofSecondary(oldMs),
  'fresh-snapshot-of-secondary': ofSecondary(0),
  'old-snapshot-of-primary': ofPrimary(oldMs),
  'fresh-snapshot-of-primary': ofPrimary(0),
  async 'snapshot-without-failover'(stage, primary, secondary) {
    stage.availability(secondary, 'drain');
    await goBack(stage, primary, 0);
    stage.tools.powerOn(primary);
    await stage.writes();
    stage.availability(secondary, 'active');
  },
  async 'snapshot-while-both-off'(stage, primary, secondary) {
    await goBack(stage, primary, oldMs, secondary);
    stage.tools.powerOn(primary);
    await stage.wait(6_000);
    stage.tools.powerOn(secondary);
    await stage.writes();
  },
  /** The restored node believes that it may write alone. */
  async 'snapshot-of-lone-primary'(stage, primary, secondary) {
    stage.cut(primary, [secondary]);
    await stage.wait(4_000);
    await stage.writes();
    const putBack = stage.snapshot(primary);
    stage.heal();
    await stage.until(() => stage.isCurrent);
    await stage.wait(oldMs);
    for (const machine of [primary, secondary]) stage.tools.powerOff(machine);
    putBack();
    stage.tools.powerOn(primary);
    await stage.wait(6_000);
    stage.tools.powerOn(secondary);
    await stage.writes();
  },
  /** The copy counts as current before its verification has ended. */
  async 'fresh-snapshot-of-large-volume'(stage, primary, secondary) {
    await stage.growth(primary);
    await stage.wait(6_000);
    await goBack(stage, secondary, 0);
    stage.tools.powerOn(secondary);
    await stage.wait(6_000);
  },
};
