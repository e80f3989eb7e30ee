/**
 * Pulls images that are stored in the cluster into this node's engine. In: a task's image, and the managers' addresses. Out: the image in the engine,
 * under a name that does not contain the local registry's port.
 */
import type { ConnectionOptions } from '../../proto/bulk/connection.ts';
import { askManager, readBlob } from '../../proto/images/blob-requests.ts';
import { clusterDigestOf, engineImageName } from '../../proto/images/cluster-images.ts';
import type { ImageContent } from '../../proto/images/manifest.ts';
import type { ImageBlob } from '../../proto/objects/image.ts';
import type { NodeIdentity } from '../../proto/rpc/tls-context.ts';
import { backoffMs } from '../../proto/runtime/backoff.ts';
import { isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import { delay, type Runtime, untilAborted } from '../../proto/runtime/runtime.ts';
import type { EngineCopies } from '../engine/engine.ts';
import { openRegistry } from './loopback-registry.ts';

const firstRetryMs = 100;
const lastRetryMs = 5_000;

export interface ClusterImagesOptions extends Omit<Runtime, 'log'> {
  readonly copies: EngineCopies;
  readonly managers: () => readonly { readonly nodeId: string; readonly address: string }[];
  readonly nodeId: () => string;
  readonly identity: () => NodeIdentity;
}

export class ClusterImages {
  readonly #options: ClusterImagesOptions;
  /** Pulls in progress, by image. A pull that should be retried resolves with the reason. */
  readonly #pulls = new Map<string, Promise<string | undefined>>();
  readonly #stopped = new AbortController();

  constructor(options: ClusterImagesOptions) {
    this.#options = options;
  }

  /**
   * Resolves when the engine has the image. While no manager can send the image, this calls `onWait` with the reason and retries. Throws 'not-found'
   * when the image is lost or the engine refuses it, and 'unavailable' when the engine does not answer.
   */
  async ensure(image: string, signal: AbortSignal, onWait: (reason: string) => void): Promise<void> {
    for (let waits = 0; ; waits++) {
      // Cancelling one task does not cancel the pull, because other tasks may be waiting for the same image.
      const pull = this.#pulls.get(image) ?? this.#pull(image).finally(() => this.#pulls.delete(image));
      this.#pulls.set(image, pull);
      const reason = await untilAborted(pull, signal);
      if (reason === undefined) return;
      // Don't report the first wait. It is normal, because Raft followers learn of a new task slightly later than the task's node.
      if (waits > 0) onWait(reason);
      await untilAborted(delay(this.#options.clock, backoffMs(waits, firstRetryMs, lastRetryMs)), signal);
    }
  }

  stop(): void {
    this.#stopped.abort(new Error('the daemon is stopping'));
  }

  async #pull(image: string): Promise<string | undefined> {
    const { copies, identity, clock, random } = this.#options;
    const name = engineImageName(image);
    if (await copies.has(name)) return undefined;
    const ended = new AbortController();
    const signal = AbortSignal.any([ended.signal, this.#stopped.signal]);
    // Each connection gets its own abort signal, because Node warns when a signal has more than ten listeners.
    const connection = () => ({ identity: identity(), clock, signal: AbortSignal.any([signal]) });
    try {
      const found = await this.#find(image, connection);
      if (typeof found === 'string') return found;
      // Abort the pull when a transfer breaks. The engine would retry for a minute, and then report only a closed connection.
      const broken = new AbortController();
      const read = async function* (blob: ImageBlob) {
        try {
          yield* readBlob(found.addresses, blob, image, connection());
        } catch (error) {
          if (isShoalError(error)) broken.abort(error);
          throw error;
        }
      };
      const registry = await openRegistry(
        { digest: clusterDigestOf(image)!, content: found.content, read },
        random,
      );
      try {
        await copies.pullAs(name, registry, AbortSignal.any([signal, broken.signal]));
        return undefined;
      } catch (error) {
        if (broken.signal.aborted) return messageOf(broken.signal.reason);
        if (isShoalError(error, 'unavailable')) throw error;
        throw new ShoalError('not-found', pullFailure(name, messageOf(error)));
      } finally {
        registry.close();
      }
    } finally {
      ended.abort();
    }
  }

  /**
   * Lists the managers to pull from. The first manager in the list has all blobs. If this node is a manager, it is tried first, so that no layer crosses
   * the network twice.
   */
  async #find(
    image: string,
    connection: () => ConnectionOptions,
  ): Promise<{ content: ImageContent; addresses: string[] } | string> {
    const managers = this.#options.managers();
    const all = managers.map(({ address }) => address);
    const own = managers.find(({ nodeId }) => nodeId === this.#options.nodeId())?.address;
    const failures: unknown[] = [];
    for (const group of [
      all.filter((address) => address === own),
      all.filter((address) => address !== own),
    ]) {
      const ask = async (address: string) => ({
        content: await askManager(address, 'content', { image }, connection()),
        addresses: [address, ...all.filter((other) => other !== address)],
      });
      const found = await Promise.any(group.map(ask)).catch(({ errors }: AggregateError) => {
        failures.push(...errors);
      });
      if (found) return found;
    }
    // One "not-found" is enough, because a manager reports an image as lost only after asking all other managers.
    const lost = failures.find((error) => isShoalError(error, 'not-found'));
    if (lost) throw lost;
    return failures.length > 0
      ? messageOf(failures[0])
      : 'this node does not know the address of any manager';
  }
}

function pullFailure(name: string, reason: string): string {
  const remedy = /connection refused/.test(reason)
    ? ". The engine must be able to reach shoald at 127.0.0.1, which a rootless engine can't do: use a registry for this node"
    : '';
  return `the engine could not pull image ${name} from shoald: ${reason}${remedy}`;
}
