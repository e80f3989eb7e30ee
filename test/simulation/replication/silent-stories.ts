/** Stories in which a host keeps running while its engine or its daemon is silent. A story counts a recovery only if it ends as it should. */
import type { Machine } from '../cluster/machine.ts';
import type { Story } from './stories.ts';

const crashDaemon = (machine: Machine) => machine.killAgent(() => false);

export const silentStories: Readonly<Record<string, Story>> = {
  async 'silent-engine'(stage, primary, secondary) {
    let isOrderly = true;
    void stage.onStep(secondary, 'disconnect').then(() => {
      isOrderly = false;
    });
    stage.tools.silenceEngine(primary);
    await stage.takeover(secondary);
    if (isOrderly) await stage.recovery();
  },
  /** The new agent has never listed the engine's volumes, so it reports no mirror. */
  async 'silent-engine-and-new-daemon'(stage, primary, secondary) {
    stage.tools.silenceEngine(primary);
    crashDaemon(primary);
    stage.tools.cluster.startAgent(primary);
    await Promise.all([stage.takeover(secondary), stage.onStep(primary, 'demote')]);
    await stage.recovery();
  },
  async 'silent-engine-without-secondary'(stage, primary, secondary) {
    stage.tools.silenceEngine(primary);
    await stage.wait(10_000);
    stage.tools.powerOff(secondary);
    await stage.wait(30_000);
    await stage.recovery();
  },
  async 'crashed-daemon'(stage, primary, secondary) {
    let hasMoved = false;
    void stage.takeover(secondary).then(() => {
      hasMoved = true;
    });
    crashDaemon(primary);
    await stage.wait(14_000);
    stage.tools.cluster.startAgent(primary);
    await stage.wait(4_000);
    if (!hasMoved) await stage.recovery();
  },
  async 'dead-daemon'(stage, primary, secondary) {
    crashDaemon(primary);
    await stage.takeover(secondary);
    await stage.recovery();
  },
};
