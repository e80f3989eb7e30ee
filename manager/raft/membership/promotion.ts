/**
 * Decides whether a learner that has caught up is promoted alone, or together with the removal of the manager that it replaces.
 * Pure; membership-changes.ts carries out the decision.
 */
import type { MemberId } from '../core/types.ts';
import { type QuorumView, quorumSize, reachableOf } from './quorum-health.ts';

export type Promotion =
  | { readonly kind: 'alone' }
  /** One joint change promotes the learner and removes `leaving`. */
  | { readonly kind: 'swap'; readonly leaving: MemberId }
  /** The leader itself is being replaced, so it transfers its leadership first. */
  | { readonly kind: 'transfer' }
  /** The change would leave the managers without a reachable quorum. */
  | { readonly kind: 'wait' };

/**
 * Returns the next step for `learner`. It replaces the manager on node `replaced` if that manager is a voter. If that manager is the only voter, it
 * can't transfer leadership. The learner is then promoted alone, and the replaced manager is demoted later.
 */
export function decidePromotion(
  view: QuorumView,
  learner: MemberId,
  replaced: string | undefined,
): Promotion {
  const { voters } = view.confState;
  const leaving = voters.find((raftId) => view.directory.members.get(raftId)?.nodeId === replaced);
  if (replaced === undefined || leaving === undefined) return { kind: 'alone' };
  const staying = voters.filter((raftId) => raftId !== leaving);
  if (leaving === view.self) {
    return reachableOf(view, staying).length > 0 ? { kind: 'transfer' } : { kind: 'alone' };
  }
  const next = [...staying, learner];
  return reachableOf(view, next).length >= quorumSize(next.length)
    ? { kind: 'swap', leaving }
    : { kind: 'wait' };
}
