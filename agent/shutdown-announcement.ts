/**
 * Announces to the managers that a daemon stops in good order: either it restarts, so they leave the node's
 * tasks assigned, or its host shuts down, so they replace them at once.
 */
import { isShoalError, messageOf } from '../proto/runtime/errors.ts';
import { type Clock, delay, type Log } from '../proto/runtime/runtime.ts';
import type { Session } from './session.ts';

/** What stops: the daemon alone, or the whole host. */
export type OrderlyEnd = 'daemon' | 'host';

/** How long stopping waits. In this time a new leader can be elected and open a session with this node. */
const announceTimeoutMs = 4_000;
const retryMs = 100;

/**
 * Sends the announcement to the leader. Resolves when that succeeded or is not possible; then the node is
 * treated as lost as usual.
 */
export async function announceEnd(
  end: OrderlyEnd,
  session: Pick<Session, 'established'>,
  clock: Clock,
  log: Log,
): Promise<void> {
  const endMs = clock.monotonicMs() + announceTimeoutMs;
  let reason = 'there is no session with the managers';
  for (let leftMs = announceTimeoutMs; leftMs > 0; leftMs = endMs - clock.monotonicMs()) {
    const { client, sessionId } = session.established ?? {};
    if (client && sessionId !== undefined) {
      try {
        const request = { session_id: sessionId, host_stops: end === 'host' };
        const deadline = clock.now() + leftMs;
        const { grace_ms: graceMs = 0 } = await client.call('Restart', 'Announce', request, { deadline });
        log.info(
          { graceMs },
          `the managers were notified that this ${end} ${end === 'host' ? 'shuts down' : 'restarts'}`,
        );
        return;
      } catch (error) {
        // Older managers and Docker's don't support it.
        if (isShoalError(error, 'not-supported')) return;
        reason = messageOf(error);
      }
    }
    await delay(clock, retryMs);
  }
  log.warn(
    { reason },
    'the managers could not be notified that this daemon is stopping: they may reschedule its tasks',
  );
}

/** Tells the leader that this node leaves the cluster, so that its tasks are replaced at once. It tries only once. */
export async function announceLeave(
  session: Pick<Session, 'established'>,
  clock: Clock,
  log: Log,
): Promise<void> {
  const { established } = session;
  try {
    const request = { session_id: established?.sessionId ?? '', host_stops: true, leaves: true };
    await established?.client.call('Restart', 'Announce', request, {
      deadline: clock.now() + announceTimeoutMs,
    });
  } catch (error) {
    log.info({ reason: messageOf(error) }, 'the managers could not be notified that this node is leaving');
  }
}
