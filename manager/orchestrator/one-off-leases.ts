/** Removes the job of a one-off container when its client has stopped renewing the lease. A renewal changes the service's UpdatedAt. */
import { oneOffLeaseMs } from '../../proto/api/services.ts';
import { asId, type ServiceId } from '../../proto/objects/ids.ts';
import { restartGraceMsOf } from '../../proto/options/cluster-settings.ts';
import { isOneOff } from '../../proto/options/service-options.ts';
import { nothing, type Reconciler } from '../model/reconciler-interface.ts';
import { beganAt, isRecent, timestamp } from '../model/stored-time.ts';
import type { View } from '../model/view.ts';

/** While a renewal is overdue, the managers' states are read this often. */
const lookAgainMs = 1_000;

export const oneOffLeases: Reconciler = {
  name: 'one-off-leases',
  keysFor: (event) => (event.kind === 'service' && isOneOff(event.object.Spec) ? [event.object.ID] : []),
  allKeys: (view) =>
    view.find('service', 'mode', 'ReplicatedJob').flatMap(({ ID, Spec }) => (isOneOff(Spec) ? [ID] : [])),
  reconcile(view, key, now, _newId, steadySince) {
    const service = view.get('service', asId<ServiceId>(key));
    if (!service || !isOneOff(service.Spec) || !service.Spec.Mode.ReplicatedJob) return nothing;
    // No client could renew its lease while there was no leader.
    const renewedAt = Math.max(
      beganAt(Date.parse(service.UpdatedAt), { now, steadySince }),
      steadySince ?? 0,
    );
    const overdueAt = renewedAt + oneOffLeaseMs / 2;
    if (now < overdueAt) return { changes: [], wakeAt: overdueAt };
    // The client may know only that manager. When the manager is back, half of the lease is left.
    if (hasRestartingManager(view, now)) {
      const fields = { UpdatedAt: timestamp(now) };
      return { changes: [{ op: 'merge', kind: 'service', id: service.ID, fields }] };
    }
    if (now < renewedAt + oneOffLeaseMs) return { changes: [], wakeAt: now + lookAgainMs };
    return { changes: [{ op: 'remove', kind: 'service', id: service.ID }] };
  },
};

/** A daemon that was killed has announced no restart, so its node is down. */
function hasRestartingManager(view: View, now: number): boolean {
  const graceMs = restartGraceMsOf(view.cluster()?.Spec);
  return view.list('node').some(({ Spec, Status, Private }) => {
    if (Spec.Role !== 'manager') return false;
    if (Status.State === 'down') return isRecent(Private.DownSince ?? 0, graceMs, now);
    return Status.RestartingUntil !== undefined;
  });
}
