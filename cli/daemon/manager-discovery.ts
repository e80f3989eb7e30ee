/**
 * Lets a worker find its managers after their addresses have changed, for example after a restore. The user runs `swarm join`
 * with a manager's new address and a token of the worker's own cluster. The node keeps its identity, its tasks and their
 * containers.
 *
 * The token belongs to the worker's own cluster if it names the root certificate that the worker trusts. If that root has been
 * rotated since, the managers' certificates are still valid under the old root, and the managers send the new root.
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
/** The timeout when the node doesn't trust the token's root certificate. Such a token most likely belongs to another cluster. */
const otherRootTimeoutMs = 5_000;
const nextAddressMs = 1_000;
const pollMs = 50;

export interface ManagerHints {
  readonly addresses: readonly string[];
  readonly token: string;
  /** Returns the root certificates that the node currently trusts. */
  readonly trusted: () => TLSInfo | undefined;
}

/** Whether the node is a worker without a session. */
export function hasLostManagers(state: MembershipState): state is Member {
  return state.kind === 'member' && !state.manager && state.agent.session.kind !== 'established';
}

/**
 * Resolves when the agent has a session with a manager of the token's cluster. Throws 'unavailable' with the reason, or 'already-in-swarm' if the node
 * still doesn't trust the token's root.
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
    `This node is already part of a swarm, whose managers do not answer, and the token is for a root certificate that the node does not trust. To join another swarm, or to rejoin this swarm after a backup with an older root was restored, run \`shoal swarm leave --force\`, then join again; the node's tasks are then replaced. (${addresses.join(', ')}: ${reason})`,
  );
}
