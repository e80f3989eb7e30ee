/**
 * Asks the managers on other nodes why the leader is silent. In: the list of managers. Out: the leader's address, or the news that the quorum is lost. The
 * session can't do this, because it tries one manager at a time and waits seconds for each dead one.
 */
import { quorumLost } from '../proto/options/isolation.ts';
import { isShoalError } from '../proto/runtime/errors.ts';
import type { Clock } from '../proto/runtime/runtime.ts';
import type { DispatcherClient } from './dispatcher-client.ts';
import type { KnownManager } from './tasks/task-store.ts';

const answerTimeoutMs = 3_000;

export interface QuorumInquiryOptions {
  readonly clock: Clock;
  readonly connect: (address: string) => DispatcherClient;
  readonly onLeader: (address: string) => void;
  /** `askedAtMs` is on the monotonic clock. */
  readonly onQuorumLost: (askedAtMs: number) => void;
}

export class QuorumInquiry {
  readonly #options: QuorumInquiryOptions;
  /** The addresses of the managers that have not answered yet. */
  readonly #asked = new Set<string>();

  constructor(options: QuorumInquiryOptions) {
    this.#options = options;
  }

  /** The node's own manager is left out: it can't tell whether the others are lost or it is cut off, and the others would take it for dead. */
  ask(managers: readonly KnownManager[], ownNodeId: string): void {
    for (const { nodeId, address } of managers)
      if (nodeId !== '' && nodeId !== ownNodeId && !this.#asked.has(address)) void this.#askManager(address);
  }

  /** A heartbeat without a session changes nothing, and each manager refuses it with what it knows. */
  async #askManager(address: string): Promise<void> {
    const { clock, connect, onLeader, onQuorumLost } = this.#options;
    const askedAtMs = clock.monotonicMs();
    let client: DispatcherClient | undefined;
    this.#asked.add(address);
    try {
      client = connect(address);
      await client.heartbeat('none', answerTimeoutMs);
    } catch (error) {
      if (!isShoalError(error, 'not-leader')) return;
      if (error.details.reason === quorumLost) onQuorumLost(askedAtMs);
      else if (error.details.leader !== undefined) onLeader(error.details.leader);
    } finally {
      client?.close();
      this.#asked.delete(address);
    }
  }
}
