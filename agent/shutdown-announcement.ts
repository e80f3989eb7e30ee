/**
 * Announces a graceful shutdown to the managers. If the daemon restarts, they keep the node's tasks assigned. If the host shuts
 * down, they replace the tasks immediately.
 */
import { isShoalError, messageOf } from '../proto/runtime/errors.ts';
import { type ClockAndLog, delay } from '../proto/runtime/runtime.ts';
import type { Session } from './session.ts';

/** The scope of a graceful shutdown: only the daemon, or the whole host. */
export type OrderlyEnd = 'daemon' | 'host';

/** How long a shutdown waits for the announcement. This leaves time for a new leader to be elected and open a session with this node. */
const announceTimeoutMs = 4_000;
const retryMs = 100;

/** Sends the announcement to the leader. Also resolves when the announcement can't be sent; the managers then treat the node as lost. */
export async function announceEnd(
  end: OrderlyEnd,
  session: Session,
  { clock, log }: ClockAndLog,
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
          `the managers were notified that this ${end} ${end === 'host' ? 'is shutting down' : 'is restarting'}`,
        );
        return;
      } catch (error) {
        // Docker's managers don't support the announcement.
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

/** Notifies the leader that this node is leaving the cluster, so that its tasks are replaced immediately. It does not retry. */
export async function announceLeave({ established }: Session, { clock, log }: ClockAndLog): Promise<void> {
  try {
    const request = { session_id: established?.sessionId ?? '', host_stops: true, leaves: true };
    await established?.client.call('Restart', 'Announce', request, {
      deadline: clock.now() + announceTimeoutMs,
    });
  } catch (error) {
    log.info({ reason: messageOf(error) }, 'the managers could not be notified that this node is leaving');
  }
}
