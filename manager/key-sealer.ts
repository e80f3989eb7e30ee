/** Implements autolock on a manager's disk: keeps the keys sealed with the cluster's unlock key, or unsealed if there is none. */
import { messageOf } from '../proto/runtime/errors.ts';
import type { Runtime, Timer } from '../proto/runtime/runtime.ts';
import { featureVersionOf } from './model/feature-version.ts';
import type { Disk } from './raft/log/disk.ts';
import { sealKeyFile, switchDataKey, withNewDataKey } from './raft/log/key-file.ts';
import type { DataKeys } from './raft/log/sealer.ts';
import type { RaftNode } from './raft/raft-node.ts';
import type { Store } from './store/store.ts';

const sealRetryMs = 5_000;

export interface KeySealerOptions extends Runtime {
  readonly disk: Disk;
  readonly dataKeys: DataKeys;
  /** The unlock key that currently seals the data key file; undefined when the file is not sealed. */
  readonly sealedUnder?: string | undefined;
  /** Seals the node's private key on disk, and calls `alongside` to seal the data keys too. If absent, only the data keys are sealed. */
  readonly sealIdentity?:
    | ((unlockKey: string | undefined, alongside: () => Promise<void>) => Promise<void>)
    | undefined;
}

export class KeySealer {
  readonly #options: KeySealerOptions;
  readonly #store: Store;
  readonly #raft: RaftNode;
  /** The key that seals the file of data keys; undefined while autolock is off. */
  #unlockKey: string | undefined;
  /** The number of data keys in the file. Fewer are in use once the files of old keys have been replaced. */
  #storedKeyCount: number;
  #sealing: Promise<void> | undefined;
  #sealRetry: Timer | undefined;
  #hasCaughtUp = false;
  #catchingUp = false;
  #stopped = false;

  constructor(options: KeySealerOptions, store: Store, raft: RaftNode) {
    this.#options = options;
    this.#store = store;
    this.#raft = raft;
    this.#unlockKey = options.sealedUnder;
    this.#storedKeyCount = options.dataKeys.keys.size;
  }

  get unlockKey(): string | undefined {
    return this.#unlockKey;
  }

  async stop(): Promise<void> {
    this.#stopped = true;
    this.#sealRetry?.cancel();
    await this.#sealing;
  }

  /** Reseals the data key file after autolock was turned on or off, the unlock key was rotated, or the feature version was raised. */
  update(): void {
    const cluster = this.#store.cluster();
    const wanted = cluster?.Private.UnlockKey;
    // A manager that has not received the cluster's state yet can't know whether there is an unlock key.
    if (!cluster || this.#sealing || this.#stopped) return;
    const isSameKey = wanted === this.#unlockKey;
    const { format = 1, keys } = this.#options.dataKeys;
    if (isSameKey && format >= featureVersionOf(this.#store) && keys.size === this.#storedKeyCount) return;
    if (!isSameKey && !this.#hasCaughtUp) {
      void this.#catchUp();
      return;
    }
    const { clock, log } = this.#options;
    this.#sealing = this.#sealUnder(wanted).then(
      () => {
        this.#sealing = undefined;
        this.update();
      },
      (error) => {
        log.error(
          { error: messageOf(error) },
          'can’t write the file with this manager’s keys; trying again in 5 s',
        );
        if (this.#stopped) return;
        this.#sealRetry = clock.after(sealRetryMs, () => {
          this.#sealing = undefined;
          this.update();
        });
      },
    );
  }

  /** After a restart the store is outdated for a while, and keys must never be unsealed because of outdated state. */
  async #catchUp(): Promise<void> {
    if (this.#catchingUp) return;
    this.#catchingUp = true;
    try {
      await this.#raft.readBarrier();
      this.#hasCaughtUp = true;
    } catch {
      return; // nobody leads; the next change of that tries again
    } finally {
      this.#catchingUp = false;
    }
    if (!this.#stopped) this.update();
  }

  /** Each new unlock key gets a new data key, because the former data key was stored unsealed or under the former unlock key. */
  async #sealUnder(unlockKey: string | undefined): Promise<void> {
    const { disk, random, dataKeys, sealIdentity } = this.#options;
    const isNewKey = unlockKey !== undefined && unlockKey !== this.#unlockKey;
    const keys = isNewKey ? withNewDataKey(dataKeys, random) : dataKeys;
    const next = { ...keys, format: Math.max(keys.format ?? 1, featureVersionOf(this.#store)) };
    const sealDataKeys = () => sealKeyFile(disk, random, next, unlockKey);
    if (unlockKey === this.#unlockKey) await sealDataKeys();
    else await (sealIdentity ? sealIdentity(unlockKey, sealDataKeys) : sealDataKeys());
    this.#unlockKey = unlockKey;
    this.#storedKeyCount = next.keys.size;
    switchDataKey(dataKeys, next);
  }
}
