/** Leases protect pushed blobs that have no image record yet, and remember who sent them. Pure. */
import { pushGraceMs } from '../model/images/image-changes.ts';

interface Lease {
  readonly untilMs: number;
  readonly senders: ReadonlySet<string>;
  /** Whether an image record has listed the blob since the lease began. If so, removing that record may remove the blob too. */
  readonly isRecorded: boolean;
}

export class Leases {
  readonly #leases = new Map<string, Lease>();

  /** Leases a blob. `sender` is the user who has just uploaded the blob, and so has proved to have its content. */
  take(digest: string, nowMs: number, sender?: string): void {
    const senders = new Set([...(this.#leases.get(digest)?.senders ?? []), ...(sender ? [sender] : [])]);
    this.#leases.set(digest, { untilMs: nowMs + pushGraceMs, senders, isRecorded: false });
  }

  onRecorded(digest: string): void {
    const lease = this.#leases.get(digest);
    if (lease) this.#leases.set(digest, { ...lease, isRecorded: true });
  }

  keeps(digest: string): boolean {
    return this.#leases.get(digest)?.isRecorded === false;
  }

  wasSentBy(digest: string, user: string): boolean {
    return this.#leases.get(digest)?.senders.has(user) ?? false;
  }

  /** Drops the leases of blobs that only `user` has sent. */
  release(user: string): void {
    for (const [digest, { senders }] of this.#leases)
      if (senders.size === 1 && senders.has(user)) this.#leases.delete(digest);
  }

  expire(nowMs: number): void {
    for (const [digest, { untilMs }] of this.#leases) if (untilMs <= nowMs) this.#leases.delete(digest);
  }

  /** Returns when the next lease expires, or Infinity when there are no leases. */
  nextEndMs(): number {
    return [...this.#leases.values()].reduce((first, { untilMs }) => Math.min(first, untilMs), Infinity);
  }
}
