/** Checks the services' tags once a day, if the cluster's settings ask for that, and stores the result. It runs on the leader only. */
import { checksImages } from '../../proto/options/cluster-settings.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Timer } from '../../proto/runtime/runtime.ts';
import type { LookUpImage } from '../images/registry-look-up.ts';
import { checkTags } from '../images/tag-check.ts';
import type { ComponentOptions } from '../model/component-options.ts';
import { areManagersUpgraded } from '../model/feature-version.ts';
import { nextImageCheck } from '../model/images/image-check.ts';
import { isRecent } from '../model/stored-time.ts';

const checkEveryMs = 24 * 3_600_000;
/** How soon the leader notices that a check is due. */
const wakeMs = 10_000;
/** If a result can't be stored, each attempt costs look-ups, which registries limit. */
const retryMs = 3_600_000;
const anAdmin = { Role: 'admin', Name: '' } as const;

export interface ImageCheckerOptions extends ComponentOptions {
  readonly lookUpImage: LookUpImage;
}

export class ImageChecker {
  readonly #options: ImageCheckerOptions;
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(options: ImageCheckerOptions) {
    this.#options = options;
  }

  start(): void {
    this.#wakeAfter(wakeMs);
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  #wakeAfter(delayMs: number): void {
    const { clock, log } = this.#options;
    if (this.#isStopped) return;
    this.#timer = clock.after(delayMs, async () => {
      try {
        await this.#checkIfDue();
        this.#wakeAfter(wakeMs);
      } catch (error) {
        log.warn({ error: messageOf(error) }, 'can’t check the images of the services; trying again later');
        this.#wakeAfter(retryMs);
      }
    });
  }

  async #checkIfDue(): Promise<void> {
    const { store, clock, propose, lookUpImage } = this.#options;
    const cluster = store.cluster();
    // A manager of the previous release would show the result to all users.
    if (!cluster || !checksImages(cluster) || !areManagersUpgraded(store)) return;
    const before = cluster.ImageCheck;
    if (before && isRecent(before.At, checkEveryMs, clock.now())) return;
    const verdicts = await checkTags(store, anAdmin, lookUpImage);
    if (this.#isStopped) return;
    const ImageCheck = nextImageCheck(before, verdicts, clock.now());
    await propose([{ op: 'merge', kind: 'cluster', id: cluster.ID, fields: { ImageCheck } }]);
  }
}
