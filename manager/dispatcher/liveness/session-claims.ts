/**
 * Decides whether a request for a session may replace the open session of its node. In: the heartbeats of the open
 * session, and the addresses of requests. Out: a verdict for each request. Pure.
 *
 * A clone has every identifier of its original, so the only proof of two hosts is that both are active at the same time.
 */

/**
 * An agent has one heartbeat under way at most. So the second one after a request was sent by an agent that still uses
 * the open session.
 */
const provingHeartbeats = 2;
/** Limits the memory that one node's certificate can take. */
const maxClaimants = 64;

/** 'wait': the node may have a new address. Then the open session times out, and a later request succeeds. */
export type ClaimVerdict = 'replace' | 'wait' | 'duplicate';

export class SessionClaims {
  /** The address of the open session. */
  readonly address: string;
  #heartbeats = 0;
  /** By the address of a request, the number of heartbeats when it was first made. */
  readonly #claimants = new Map<string, number>();

  constructor(address: string) {
    this.address = address;
  }

  onHeartbeat(): void {
    this.#heartbeats += 1;
  }

  claim(address: string): ClaimVerdict {
    if (address === this.address) return 'replace';
    const before = this.#claimants.get(address);
    if (before === undefined && this.#claimants.size < maxClaimants)
      this.#claimants.set(address, this.#heartbeats);
    if (before === undefined || this.#heartbeats - before < provingHeartbeats) return 'wait';
    this.#claimants.delete(address);
    return 'duplicate';
  }
}
