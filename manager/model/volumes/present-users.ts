/** Finds the services that need a volume now, so that it must not be removed. Pure. */
import { isSlotPin } from '../../../proto/options/volume-mounts.ts';
import type { View } from '../view.ts';
import { boundUsersOf, usersOf, type VolumeUser } from './users.ts';

/** The services that mount the name now. The volume of a slot that was scaled away has no user. */
export function presentUsersOf(view: View, name: string): VolumeUser[] {
  return (isSlotPin(name) ? boundUsersOf : usersOf)(view, name).filter((user) => hasSlot(view, user));
}

/** Whether the service has the slot, or is about to create it. */
function hasSlot(view: View, { service, slot }: VolumeUser): boolean {
  const replicas = service.Spec.Mode.Replicated?.Replicas;
  if (slot === undefined || replicas === undefined) return true;
  const tasks = view.find('task', 'service', service.ID);
  const slots = new Set(
    tasks.filter(({ DesiredState }) => DesiredState !== 'remove').map(({ Slot }) => Slot),
  );
  return slots.has(slot) || (slots.size < replicas && slot <= replicas);
}
