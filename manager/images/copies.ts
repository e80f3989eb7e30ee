/** Replicates blobs to other managers, for a push and before a demotion, and counts the copies of images. */
import type { ListedImage } from '../../proto/api/images.ts';
import { askManager } from '../../proto/images/blob-requests.ts';
import { blobsOf } from '../../proto/images/manifest.ts';
import { asId, type NodeId } from '../../proto/objects/ids.ts';
import type { Image, ImageBlob } from '../../proto/objects/image.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { withTimeout } from '../../proto/runtime/runtime.ts';
import { imagesFor } from '../model/images/image-use.ts';
import { nodeNameById } from '../model/view.ts';
import type { ImageMember, LocalBlobs } from './images.ts';

const listTimeoutMs = 3_000;
const handOverRetryMs = 10_000;

export type Copies = NonNullable<ListedImage['Copies']>;

export class BlobCopies {
  readonly #local: LocalBlobs;
  /** The state of copying each demoted node's blobs to other managers, by node id. `endMs` is absent while the copy is running. */
  readonly #handOvers = new Map<string, { readonly endMs?: number; readonly isDone?: boolean }>();

  constructor(local: LocalBlobs) {
    this.#local = local;
  }

  /**
   * Copies `blobs` from this manager to the others. Resolves when a majority of the voters has them; the remaining managers keep
   * fetching.
   */
  replicate(blobs: readonly ImageBlob[], signal: AbortSignal): Promise<void> {
    const { members, nodeId } = this.#local.options;
    const from = members().find((member) => member.nodeId === nodeId)?.address ?? '';
    const voters = members().filter(({ isLearner }) => !isLearner);
    return this.#atSome(voters, Math.floor(voters.length / 2) + 1, async (member) => {
      if (member.nodeId !== nodeId) await this.#fetchAt(member, blobs, from, signal);
    });
  }

  /** Queries all managers once, and returns a function that counts an image's copies. */
  async count(): Promise<(image: Image) => Copies> {
    const lists = await Promise.all(this.#local.options.members().map((member) => this.#digestsAt(member)));
    return (image) => {
      const known = lists.filter((list) => list !== undefined);
      const Complete = known.filter((list) => blobsOf(image).every(({ Digest }) => list.has(Digest))).length;
      return { Complete, Incomplete: known.length - Complete, Unknown: lists.length - known.length };
    };
  }

  /** Queries all managers once, and returns a function that lists the managers with all layers of a spec's image. */
  async holders(): Promise<(image: string) => NodeId[]> {
    const { members, store } = this.#local.options;
    const asked = members().map(
      async (one) => [asId<NodeId>(one.nodeId), await this.#digestsAt(one)] as const,
    );
    const lists = await Promise.all(asked);
    return (image) => {
      const blobs = imagesFor(store, image).flatMap(blobsOf);
      return lists.flatMap(([id, list]) =>
        list && blobs.every(({ Digest }) => list.has(Digest)) ? [id] : [],
      );
    };
  }

  /**
   * Whether a manager can be demoted without losing blobs that the other managers lack. If not, starts copying those blobs, and a later call returns
   * true. A manager that is down can be demoted at once; it keeps its blobs for a week. Only the leader calls this method.
   */
  mayLeave(nodeId: string): boolean {
    const { store, members, clock, log } = this.#local.options;
    const leaving = members().find((member) => member.nodeId === nodeId);
    if (store.count('image') === 0 || !leaving?.isActive) return true;
    const last = this.#handOvers.get(nodeId);
    if (last && (last.endMs === undefined || clock.monotonicMs() - last.endMs < handOverRetryMs))
      return last.isDone === true;
    const end = (isDone: boolean) => this.#handOvers.set(nodeId, { endMs: clock.monotonicMs(), isDone });
    this.#handOvers.set(nodeId, {});
    this.#handOver(leaving).then(
      () => end(true),
      (error) => {
        log.warn(
          { node: nodeNameById(store, nodeId), reason: messageOf(error) },
          'this node stays a manager until another manager has the layers of all images',
        );
        end(false);
      },
    );
    return false;
  }

  async #handOver(leaving: ImageMember): Promise<void> {
    const { store, members } = this.#local.options;
    const held = await this.#digestsAt(leaving);
    if (!held) throw new ShoalError('unavailable', 'it has not reported which layers it has');
    const staying = members().filter(({ nodeId }) => nodeId !== leaving.nodeId);
    // One copy is enough, because the other managers can fetch from it. A single full disk must not prevent every demotion.
    await this.#atSome(staying, 1, async (member) => {
      for (const image of store.list('image')) {
        const blobs = blobsOf(image).filter(({ Digest }) => held.has(Digest));
        await this.#fetchAt(member, blobs, leaving.address);
      }
    });
  }

  async #fetchAt(member: ImageMember, blobs: readonly ImageBlob[], from: string, signal?: AbortSignal) {
    if (member.nodeId === this.#local.options.nodeId) await this.#local.obtain(blobs, from);
    else await askManager(member.address, 'fetch', { blobs, from }, this.#local.connection(signal));
  }

  /** Returns undefined when the manager does not answer. */
  async #digestsAt({ nodeId, address }: ImageMember): Promise<Set<string> | undefined> {
    const { options } = this.#local;
    if (nodeId === options.nodeId) return new Set(await options.files.digests());
    const ask = (signal: AbortSignal) => askManager(address, 'list', {}, this.#local.connection(signal));
    return withTimeout(options, listTimeoutMs, 'no answer', ask).then(
      ({ digests }) => new Set(digests),
      () => undefined,
    );
  }

  /** Resolves when `work` has succeeded for `needed` of the members. */
  #atSome(
    members: readonly ImageMember[],
    needed: number,
    work: (member: ImageMember) => Promise<void>,
  ): Promise<void> {
    if (members.length < needed)
      return Promise.reject(new ShoalError('unavailable', 'there is no other manager'));
    return new Promise((resolve, reject) => {
      const failures: string[] = [];
      let done = 0;
      for (const member of members) {
        work(member).then(
          () => {
            done += 1;
            if (done === needed) resolve();
          },
          (error) => {
            failures.push(`${nodeNameById(this.#local.options.store, member.nodeId)}: ${messageOf(error)}`);
            if (members.length - failures.length >= needed) return;
            const what = `${needed} of ${members.length} managers must have the layers, and too few could store them`;
            reject(new ShoalError('unavailable', [what, ...failures].join('\n')));
          },
        );
      }
    });
  }
}
