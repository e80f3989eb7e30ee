/**
 * Records which webhooks this manager has notified of its lost quorum, so that it can report the recovery even after a restart or
 * a forced recovery. The record is a file beside the Raft log, because the cluster can't store anything without a quorum. The
 * file contains no URLs.
 */
import pLimit from 'p-limit';
import type { Problem } from '../../proto/api/problems.ts';
import { messageOf } from '../../proto/runtime/errors.ts';
import type { Log } from '../../proto/runtime/runtime.ts';

/** The part of the manager's disk that the record needs. */
export interface RecordDisk {
  list(): Promise<readonly string[]>;
  read(name: string): Promise<Uint8Array>;
  replace(name: string, data: Uint8Array): Promise<void>;
  remove(name: string): Promise<void>;
}

const fileName = 'announced-quorum-loss.json';

export class QuorumRecord {
  readonly #disk: RecordDisk;
  readonly #log: Log;
  readonly #writing = pLimit(1);
  #byWebhook = new Map<string, readonly Problem[]>();

  constructor(disk: RecordDisk, log: Log) {
    this.#disk = disk;
    this.#log = log;
  }

  async load(): Promise<void> {
    try {
      if (!(await this.#disk.list()).includes(fileName)) return;
      this.#byWebhook = new Map(JSON.parse(Buffer.from(await this.#disk.read(fileName)).toString()));
    } catch (error) {
      this.#warn(error);
    }
  }

  get(webhookId: string): readonly Problem[] {
    return this.#byWebhook.get(webhookId) ?? [];
  }

  /** A disk that is full must not stop the notifications, so a failure is only logged. */
  async set(webhookId: string, announced: readonly Problem[]): Promise<void> {
    if (announced.length > 0) this.#byWebhook.set(webhookId, announced);
    else this.#byWebhook.delete(webhookId);
    await this.#writing(() =>
      this.#byWebhook.size > 0
        ? this.#disk.replace(fileName, Buffer.from(JSON.stringify([...this.#byWebhook])))
        : this.#disk.remove(fileName),
    ).catch((error) => this.#warn(error));
  }

  #warn(error: unknown): void {
    this.#log.warn(
      { file: fileName, reason: messageOf(error) },
      'the record of notifications about a lost quorum is unusable: after a restart, a notification may be repeated or missing',
    );
  }
}
