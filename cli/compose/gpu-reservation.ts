/**
 * Compiles GPU reservations (`deploy.resources.reservations.devices`) to a count of generic resources and a service option that names the resource. The
 * scheduler assigns the resources. Pure.
 */
import { optionLabel } from '../../proto/options/service-options.ts';
import type { ComposeDeploy } from './schema.ts';
import type { Scope } from './scope.ts';
import type { Path } from './yaml/yaml-tree.ts';

/** The generic resource for GPUs, unless `deploy.labels` names a different resource. */
export const defaultGpuKind = 'gpu';

export interface GpuReservation {
  readonly kind: string;
  readonly count: number;
}

/** Returns the reserved count and resource kind, or undefined without a reservation. Reports unschedulable reservations. */
export function gpuReservationOf(
  scope: Scope,
  deployPath: Path,
  deploy: ComposeDeploy | undefined,
): GpuReservation | undefined {
  const devices = deploy?.resources?.reservations?.devices ?? [];
  if (devices.length === 0) return undefined;
  const at: Path = [...deployPath, 'resources', 'reservations', 'devices'];
  let sum = 0;
  for (const [index, { capabilities, count, device_ids: ids, driver }] of devices.entries()) {
    const report = (key: string, message: string): void => scope.error([...at, index, key], message);
    if (!capabilities.includes('gpu')) {
      report('capabilities', 'only GPUs can be reserved here ([gpu]): list other devices under devices');
    }
    if (driver !== undefined && driver !== 'nvidia')
      report('driver', `must be nvidia, not ${JSON.stringify(driver)}`);
    if (ids !== undefined) {
      report('device_ids', 'set count instead: the scheduler chooses which GPUs a task gets');
    } else if (typeof count === 'number' && count > 0) sum += count;
    else report('count', 'must be a number: "all" can\'t be scheduled');
  }
  return { kind: deploy?.labels?.[optionLabel('gpu')] ?? defaultGpuKind, count: sum };
}
