/** The daemon's cluster membership state, and its representation in the API. */

import type { HeldIdentity } from '../../agent/identity/identity-options.ts';
import type { Membership } from '../../manager/api/api-host.ts';
import type { Manager } from '../../manager/manager.ts';
import { createMetrics, type Metrics, type MetricsSource } from '../../manager/metrics.ts';
import type { NodeId } from '../../proto/objects/ids.ts';
import type { NodeCertificate } from '../../proto/pki/certificate.ts';
import { lockedMessage } from '../../proto/pki/credentials.ts';
import { isDuplicateNode } from '../../proto/rpc/duplicate-node.ts';
import { assertNever, isShoalError, messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import type { Clock } from '../../proto/runtime/runtime.ts';
import { docker, withPlainCommands } from '../../proto/syntax/recommended-commands.ts';
import type { Member } from './member/member.ts';

export type MembershipState =
  | { readonly kind: 'none' }
  | { readonly kind: 'pending' }
  | { readonly kind: 'locked'; readonly nodeId: NodeId }
  | Member
  | {
      readonly kind: 'error';
      readonly held: HeldIdentity | undefined;
      readonly message: string;
      /** Whether another host is running with this node's identity. */
      readonly isDuplicate?: boolean;
    };

/** Converts the state to the API's format. `nodeId` returns the node's id, and is called only for members. */
export function membershipOf(state: MembershipState, nodeId: () => NodeId): Membership {
  switch (state.kind) {
    case 'none':
    case 'pending':
    case 'locked':
      return state;
    case 'error':
      return {
        kind: 'error',
        message: state.message,
        ...(state.held ? { nodeId: state.held.certificate.nodeId as NodeId } : {}),
      };
    case 'member':
      if (state.manager) return { kind: 'manager', cluster: state.manager.cluster() };
      return {
        kind: 'worker',
        nodeId: nodeId(),
        ingressNetworkIds: state.agent.dataPlane?.ingressNetworkIds,
        warning: connectionWarning(state.agent),
        managers: state.agent.managers.map(({ nodeId: NodeID, address: Addr }) => ({ NodeID, Addr })),
      };
    default:
      return assertNever(state);
  }
}

function connectionWarning({ session }: Member['agent']): string | undefined {
  if (session.kind !== 'connecting') return undefined;
  if (session.isRemoved)
    return 'This node was removed from the cluster. To use it again, run `shoal swarm leave` here. Then run `shoal swarm join-token worker` on a manager, and run the command that it prints here.';
  return `This node has no connection to the leader: ${session.reason}`;
}

/** Returns the source of the node's metrics. Each scrape reads the current membership state. */
export function metricsSource(
  member: () => Member | undefined,
  certificate: () => NodeCertificate | undefined,
  clock: Clock,
): Metrics {
  const source: MetricsSource = {
    store: () => member()?.manager?.manager.store,
    raft: () => member()?.manager?.manager.raft.status(),
    problems: () => member()?.manager?.manager.problems.list(),
    networks: () => member()?.agent.dataPlane,
    routes: () => member()?.agent.routeFigures(),
    node: () => (member() ? certificate() : undefined),
  };
  return createMetrics(source, clock);
}

/** Returns the reason why the node is not ready to work in the cluster, or undefined when it is ready. */
export function whyNotReady(state: MembershipState): string | undefined {
  switch (state.kind) {
    case 'none':
      return 'this node is not in a swarm: run "shoal swarm init" or "shoal swarm join"';
    case 'pending':
      return 'this node is joining a swarm or leaving one';
    case 'locked':
      return withPlainCommands(lockedMessage);
    case 'error':
      return withPlainCommands(state.message);
    case 'member': {
      if (state.manager && !state.manager.manager.raft.status().leader) {
        return 'the managers have no leader: see "shoal info"';
      }
      const { session } = state.agent;
      return session.kind === 'established' ? undefined : 'this node has no connection to the leader';
    }
    default:
      return assertNever(state);
  }
}

/** Returns the state after a failed start: either `locked`, or `error` with the error's message. */
export function stateAfter(error: unknown, held: HeldIdentity | undefined): MembershipState {
  if (!isShoalError(error, 'locked'))
    return { kind: 'error', held, message: messageOf(error), isDuplicate: isDuplicateNode(error) };
  // When the node's key is encrypted, the error has the node's id. If only the log is encrypted, the id comes
  // from the certificate.
  const nodeId = (error.details.nodeId ?? held?.certificate.nodeId ?? '') as NodeId;
  return { kind: 'locked', nodeId };
}

/**
 * Throws when the node is part of a cluster. A node that failed to start counts as a member, because its disk may hold the last
 * copy of the cluster's state.
 */
export function requireOutside(state: MembershipState): void {
  if (state.kind === 'none') return;
  if (state.kind === 'locked') throw new ShoalError('locked', lockedMessage);
  throw new ShoalError(
    'already-in-swarm',
    state.kind === 'error'
      ? `This node is already part of a swarm, and could not start in it: ${state.message}. Correct that and restart shoald, or run \`shoal swarm leave --force\` first to discard the node's state for that swarm.`
      : `This node is already part of a swarm. Use "${docker} swarm leave" to leave this swarm and join another one.`,
  );
}

/** Returns the manager of a node that can recover a cluster. Throws 'locked' or 'not-a-manager'. */
export function requireManager(state: MembershipState): Manager {
  const manager = managerOf(state);
  if (manager) return manager;
  if (state.kind === 'locked') throw new ShoalError('locked', lockedMessage);
  if (state.kind === 'error') throw new ShoalError('failed-precondition', state.message);
  throw new ShoalError(
    'not-a-manager',
    '--force-new-cluster recovers a cluster from one of its managers, and this node is not a manager',
  );
}

/** The node's manager, if it has one. */
export function managerOf(state: MembershipState): Manager | undefined {
  return state.kind === 'member' ? state.manager?.manager : undefined;
}

/** Addresses of managers, the leader first, from this node's manager and agent. */
export function knownManagers(state: MembershipState): readonly string[] {
  const manager = managerOf(state);
  const leader = manager?.leaderMember()?.address;
  const others = state.kind === 'member' ? state.agent.managerAddresses : [];
  const members = manager?.managerAddresses().map(({ Addr }) => Addr) ?? [];
  return [...new Set([...(leader ? [leader] : []), ...others, ...members])];
}
