/**
 * Decides whether a session request may replace the node's open session. In: the heartbeats of the open session, and the addresses of requests. Out: a
 * verdict for each request. Pure.
 *
 * A cloned host has the same identifiers as the original, so a clone can be detected only when both hosts are active at the same time.
 */

/**
 * An agent has at most one heartbeat in flight. So the second heartbeat after a session request proves that another agent still
 * uses the open session.
 */
const provingHeartbeats = 2;
/** Limits the memory used by session requests that present the same node certificate. */
const maxClaimants = 64;

/** 'wait' means that the node may have a new address. In that case the open session times out, and a later request succeeds. */
export type ClaimVerdict = 'replace' | 'wait' | 'duplicate';

export class SessionClaims {
  /** The address of the open session. */
  readonly address: string;
  #heartbeats = 0;
  /** The heartbeat count at the time of each address's first session request. */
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
