/**
 * Keeps the images of a replicated volume's services on both of its nodes, so that a failover doesn't depend on a registry. In: the pairs and their
 * services. Out: requests to the nodes, and the results in node.MemberImages. No timer runs while the cluster has no pair.
 */
import { isDeepStrictEqual } from 'node:util';
import pLimit from 'p-limit';
import { engineImageName } from '../../../proto/images/cluster-images.ts';
import type { NodeId } from '../../../proto/objects/ids.ts';
import type { MemberImage } from '../../../proto/objects/node.ts';
import { membersOf } from '../../../proto/objects/pair.ts';
import { isShoalError, messageOf } from '../../../proto/runtime/errors.ts';
import type { Timer } from '../../../proto/runtime/runtime.ts';
import type { Commit, StoreEvent } from '../../model/store-event.ts';
import type { View } from '../../model/view.ts';
import { boundUsersOf } from '../../model/volumes/users.ts';
import type { OperationContext } from '../operations/operation-run.ts';

/** A prune is noticed within this time. The check asks only the node's engine. */
const checkEveryMs = 10_000;
/** A failed pull is repeated less often, because registries limit their requests. */
const pullAgainMs = 30_000;
const maxErrorLength = 1_000;

type Context = Pick<OperationContext, 'store' | 'propose' | 'hosts' | 'clock' | 'log'>;

interface Need {
  readonly nodeId: NodeId;
  readonly image: string;
  readonly registryAuth: string | undefined;
  readonly isOfSecondary: boolean;
}

interface Check {
  dueMs: number;
  hasPulled?: true;
}

export class ImageKeeper {
  readonly #context: Context;
  /** By need. A check that is running is never due. */
  #checks = new Map<string, Check>();
  #needs: readonly Need[] = [];
  readonly #writes = pLimit(1);
  #timer: Timer | undefined;
  #isStopped = false;

  constructor(context: Context) {
    this.#context = context;
  }

  start(): void {
    this.#checkIn(0);
  }

  onCommit(commit: Commit): void {
    if (commit.kind !== 'changed') return;
    // A failover may depend on the result, and a node that was away may have lost images.
    if (commit.events.some(isChangeOfNodeState))
      for (const check of this.#checks.values()) if (Number.isFinite(check.dueMs)) check.dueMs = 0;
    const concerns = (event: StoreEvent) =>
      event.kind === 'service' ? event.object.Spec !== event.previous?.Spec : isChangeOfNodeState(event);
    const hasPairs = this.#context.store.find('volume', 'copies', '2').length > 0;
    if (commit.events.some((event) => isChangeOfMembers(event) || (hasPairs && concerns(event))))
      this.#checkIn(0);
  }

  stop(): void {
    this.#isStopped = true;
    this.#timer?.cancel();
  }

  #checkIn(delayMs: number): void {
    this.#timer?.cancel();
    if (!this.#isStopped) this.#timer = this.#context.clock.after(delayMs, () => this.#checkAll());
  }

  #checkAll(): void {
    const { store, clock, log } = this.#context;
    const before = this.#checks;
    this.#checks = new Map();
    const formerNodes = new Set(this.#needs.map(({ nodeId }) => nodeId));
    this.#needs = needsIn(store);
    for (const { nodeId } of this.#needs) formerNodes.delete(nodeId);
    for (const nodeId of formerNodes) this.#record(nodeId, (stored) => stored).catch(() => {});
    for (const need of this.#needs) {
      const key = JSON.stringify(need);
      const check = this.#checks.get(key) ?? before.get(key) ?? { dueMs: 0 };
      this.#checks.set(key, check);
      if (check.dueMs > clock.monotonicMs() || store.get('node', need.nodeId)?.Status.State !== 'ready')
        continue;
      check.dueMs = Number.POSITIVE_INFINITY;
      this.#provide(need, check).then(
        (isPresent) => {
          check.dueMs = isPresent ? 0 : clock.monotonicMs() + pullAgainMs;
        },
        (error: unknown) => {
          check.dueMs = 0;
          log.debug(
            { node: need.nodeId, image: need.image, error: messageOf(error) },
            'an image can’t be checked yet',
          );
        },
      );
    }
    if (this.#needs.length > 0) this.#checkIn(checkEveryMs);
  }

  /** Resolves with whether the node has the image. Rejects if that is unknown. */
  async #provide({ nodeId, image, registryAuth, isOfSecondary }: Need, check: Check): Promise<boolean> {
    const { hosts } = this.#context;
    const record = (next: (stored: MemberImage | undefined) => MemberImage) =>
      this.#record(nodeId, (stored, name) => (name === image ? next(stored) : stored));
    const { paths } = await hosts.request(nodeId, 'image-volumes', { image: engineImageName(image) });
    const IsPresent = paths !== undefined;
    // The error of the last pull stays until the next pull has ended.
    await record((stored) => ({ ...(IsPresent ? {} : stored), Image: image, IsPresent }));
    // A secondary also pulls a tag that it has, once, because the tag may have moved.
    if (IsPresent && (check.hasPulled || !isOfSecondary)) return true;
    try {
      await hosts.request(nodeId, 'pull-image', { image, registryAuth });
    } catch (error) {
      if (IsPresent || isShoalError(error, 'unavailable')) throw error;
      await record(() => ({ Image: image, IsPresent, Error: messageOf(error).slice(0, maxErrorLength) }));
      return false;
    }
    check.hasPulled = true;
    await record(() => ({ Image: image, IsPresent: true }));
    return true;
  }

  /** Changes the entries of the images that the node needs, and removes the others. */
  #record(
    id: NodeId,
    next: (stored: MemberImage | undefined, image: string) => MemberImage | undefined,
  ): Promise<void> {
    const { store, propose } = this.#context;
    return this.#writes(async () => {
      const stored = store.get('node', id)?.MemberImages ?? [];
      const needed = new Set(this.#needs.filter(({ nodeId }) => nodeId === id).map((need) => need.image));
      const byImage = new Map(stored.map((entry) => [entry.Image, entry]));
      const MemberImages = [...needed].sort().flatMap((image) => next(byImage.get(image), image) ?? []);
      if (!this.#isStopped && !isDeepStrictEqual(MemberImages, stored))
        await propose([{ op: 'merge', kind: 'node', id, fields: { MemberImages } }]);
    });
  }
}

function needsIn(view: View): Need[] {
  return view.find('volume', 'copies', '2').flatMap(({ Spec, Pair: pair }) =>
    boundUsersOf(view, Spec.Name).flatMap(({ service }) => {
      const { Image: image, PullOptions } = service.Spec.TaskTemplate.ContainerSpec;
      return (pair ? membersOf(pair) : []).map((nodeId) => ({
        nodeId,
        image,
        registryAuth: PullOptions?.RegistryAuth,
        isOfSecondary: nodeId === pair?.Secondary,
      }));
    }),
  );
}

function isChangeOfNodeState(event: StoreEvent): boolean {
  return event.kind === 'node' && event.object.Status.State !== event.previous?.Status.State;
}

function isChangeOfMembers(event: StoreEvent): boolean {
  return event.kind === 'volume' && event.object.Pair?.Secondary !== event.previous?.Pair?.Secondary;
}
