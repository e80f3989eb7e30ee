/**
 * Lets a worker find its managers when their addresses have changed, for example after a restore: `swarm join` with a
 * token of its own cluster names one. The node keeps its identity, its tasks and their containers.
 *
 * The token is of the worker's own cluster if it names the root certificate that the worker trusts. That root may have been
 * rotated since: the managers' certificates are then valid under the old root too, and the managers send the new one.
 */
import type { Agent } from '../../agent/agent.ts';
import type { TLSInfo } from '../../proto/objects/objects.ts';
import { rootDigestOf } from '../../proto/pki/certificate.ts';
import { parseJoinToken } from '../../proto/pki/credentials.ts';
import { ShoalError } from '../../proto/runtime/errors.ts';
import { type Clock, delay } from '../../proto/runtime/runtime.ts';
import type { Member } from './member/member.ts';
import type { MembershipState } from './membership-state.ts';

const searchTimeoutMs = 20_000;
/** For a token of a root that the node does not trust, which is most likely another cluster's. */
const otherRootTimeoutMs = 5_000;
const nextAddressMs = 1_000;
const pollMs = 50;

export interface ManagerHints {
  readonly addresses: readonly string[];
  readonly token: string;
  /** What the node trusts now. */
  readonly trusted: () => TLSInfo | undefined;
}

/** Whether the node is a worker without a session. */
export function hasLostManagers(state: MembershipState): state is Member {
  return state.kind === 'member' && !state.manager && state.agent.session.kind !== 'established';
}

/**
 * Resolves when the agent has a session with a manager of the token's cluster. Throws 'unavailable' with the reason, and
 * 'already-in-swarm' when the node still trusts another root than the token's.
 */
export async function findManagers(
  agent: Pick<Agent, 'session' | 'leaderHint'>,
  { addresses, token, trusted }: ManagerHints,
  clock: Clock,
): Promise<void> {
  const { rootDigest } = parseJoinToken(token);
  const isTrusted = (): boolean => {
    const root = trusted()?.TrustRoot;
    return root !== undefined && rootDigestOf(root) === rootDigest;
  };
  const end = clock.monotonicMs() + (isTrusted() ? searchTimeoutMs : otherRootTimeoutMs);
  let reason = 'no answer';
  for (let turn = 0; clock.monotonicMs() < end; turn += 1) {
    const address = addresses[turn % addresses.length]!;
    if (agent.session.kind !== 'established') agent.leaderHint(address);
    const nextAddressAt = clock.monotonicMs() + nextAddressMs;
    while (clock.monotonicMs() < nextAddressAt) {
      const { session } = agent;
      if (session.kind === 'established' && isTrusted()) return;
      if (session.kind === 'connecting') reason = session.reason;
      await delay(clock, pollMs);
    }
  }
  if (isTrusted()) {
    throw new ShoalError(
      'unavailable',
      `this worker found no manager of its cluster at ${addresses.join(', ')} within ${searchTimeoutMs / 1000} s: ${reason}. If this node was removed from the cluster, run \`shoal swarm leave --force\` and join again`,
    );
  }
  throw new ShoalError(
    'already-in-swarm',
    `This node is already part of a swarm, whose managers do not answer, and the token is for a root certificate that the node does not trust. To join another swarm, or its own after the restore of a backup with an older root, run \`shoal swarm leave --force\`, then join again; its tasks are then replaced. (${addresses.join(', ')}: ${reason})`,
  );
}
