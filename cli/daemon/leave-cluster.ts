/** Handles `swarm leave`: decides when a manager needs --force, removes it from the Raft group, and builds the response. */
import type { Departure } from '../../manager/api/api-host.ts';
import type { ManagerServer } from '../../manager/server.ts';
import { messageOf, ShoalError } from '../../proto/runtime/errors.ts';
import type { Log } from '../../proto/runtime/runtime.ts';
import type { LeftSwarm } from './directory/left-swarms.ts';
import { holdsLog, readOtherManagers } from './directory/stored-state.ts';
import type { MembershipState } from './membership-state.ts';

const notRemovedWarning =
  'the other managers could not be notified, and still count this node as a member: remove it there with `shoal node demote` and `shoal node rm`';

/**
 * Whether the node leaves as a manager. A manager's disk may hold the last copy of the swarm's state, so this throws 'unavailable' unless `force` is
 * set.
 */
export function leavesAsManager(state: MembershipState, dataDir: string, force: boolean): boolean {
  if (!managesSwarm(state, dataDir)) return false;
  if (force) return true;
  const why = state.kind === 'error' ? `, and could not start: ${state.message}` : '';
  throw new ShoalError(
    'unavailable',
    `This node is a manager${why}. Its state may be the last copy of the swarm's state. To leave anyway, use \`--force\`: the state is then kept for 7 days.`,
  );
}

function managesSwarm(state: MembershipState, dataDir: string): boolean {
  if (state.kind === 'member') return state.manager !== undefined;
  if (state.kind === 'error' && state.held?.certificate.role === 'manager') return true;
  return state.kind === 'locked' || holdsLog(dataDir);
}

interface Left {
  /** Warnings about steps that the user still has to take. */
  readonly warnings: readonly string[];
  /** If the node was a manager, the addresses of the swarm's other managers. */
  readonly others: readonly string[];
  /** Set when this host is a clone of a node that stays in the swarm. */
  readonly isDuplicate?: true;
}

/** Stops the node's tasks, and removes a manager from the Raft group. */
export async function depart(
  state: MembershipState,
  isManager: boolean,
  dataDir: string,
  log: Log,
): Promise<Left> {
  if (state.kind !== 'member') {
    // This host is a clone. The Raft member belongs to the original host and must not be removed.
    if (state.kind === 'error' && state.isDuplicate) return { warnings: [], others: [], isDuplicate: true };
    const others = isManager ? await readOtherManagers(dataDir, nodeIdOf(state)) : [];
    return { warnings: others.length > 0 ? [notRemovedWarning] : [], others };
  }
  const { agent, manager } = state;
  const group = manager ? await leaveGroup(manager, log) : { warnings: [], others: [] };
  // A manager's agent doesn't announce its departure, because `leave --undo` may bring the node back.
  const warnings = await agent.leave(manager === undefined);
  await manager?.stop({ orderly: false });
  return { ...group, warnings: [...group.warnings, ...warnings] };
}

function nodeIdOf(state: MembershipState): string | undefined {
  if (state.kind === 'locked') return state.nodeId;
  return state.kind === 'error' ? state.held?.certificate.nodeId : undefined;
}

async function leaveGroup(server: ManagerServer, log: Log): Promise<Left> {
  const cluster = server.cluster();
  const managers = cluster.managerAddresses().filter(({ NodeID }) => NodeID !== cluster.nodeId);
  const others = managers.map(({ Addr }) => Addr);
  if (others.length === 0) return { warnings: [], others };
  try {
    await cluster.removeManager(cluster.nodeId, false);
    return { warnings: [], others };
  } catch (error) {
    log.warn({ error: messageOf(error) }, notRemovedWarning);
    return { warnings: [notRemovedWarning], others };
  }
}

/** Builds the response for a node that has left. `kept` is the node's saved state if it was a manager. */
export function departureOf({ warnings, others, isDuplicate }: Left, kept: LeftSwarm | undefined): Departure {
  if (!kept) return { warnings };
  const where = `Its state is kept in ${kept.path} until ${new Date(kept.untilMs).toISOString().slice(0, 10)}.`;
  if (isDuplicate)
    return {
      warnings,
      note: `This host was a copy of a manager. The original manager stays in its swarm. ${where}`,
    };
  const note =
    others.length === 0
      ? `This node was the last manager of its swarm. ${where} To bring the swarm back, run: shoal swarm leave --undo ${kept.name}`
      : `This node was a manager of its swarm. ${where} To rejoin, run "shoal swarm join-token manager" on another manager (${others.join(', ')}), then the command that it prints here.`;
  return { warnings, note };
}
