/** Removes the job of a one-off container when its client has stopped renewing the lease. A renewal changes the service's UpdatedAt. */
import { oneOffLeaseMs } from '../../proto/api/services.ts';
import { asId, type ServiceId } from '../../proto/objects/ids.ts';
import { isOneOff } from '../../proto/options/service-options.ts';
import { nothing, type Reconciler } from '../model/reconciler-interface.ts';
import { beganAt } from '../model/stored-time.ts';

export const oneOffLeases: Reconciler = {
  name: 'one-off-leases',
  keysFor: (event) => (event.kind === 'service' && isOneOff(event.object.Spec) ? [event.object.ID] : []),
  allKeys: (view) =>
    view.find('service', 'mode', 'ReplicatedJob').flatMap(({ ID, Spec }) => (isOneOff(Spec) ? [ID] : [])),
  reconcile(view, key, now, _newId, steadySince) {
    const service = view.get('service', asId<ServiceId>(key));
    if (!service || !isOneOff(service.Spec) || !service.Spec.Mode.ReplicatedJob) return nothing;
    const wakeAt = beganAt(Date.parse(service.UpdatedAt), { now, steadySince }) + oneOffLeaseMs;
    return wakeAt > now
      ? { changes: [], wakeAt }
      : { changes: [{ op: 'remove', kind: 'service', id: service.ID }] };
  },
};
