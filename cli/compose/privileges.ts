/** Converts a service's requests for host privileges to service options. */
import { optionLabel, type ServiceOptions } from '../../proto/options/service-options.ts';
import { defaultGpuKind } from './gpu-reservation.ts';
import type { ComposeService } from './schema.ts';
import type { Scope } from './scope.ts';
import type { Path } from './yaml/yaml-tree.ts';

type Key = 'devices' | 'ipc' | 'pid' | 'privileged' | 'security_opt' | 'shm_size';

const optionByKey: Readonly<Record<Key, keyof ServiceOptions>> = {
  devices: 'devices',
  ipc: 'ipc',
  pid: 'pid',
  privileged: 'privileged',
  security_opt: 'securityOpt',
  shm_size: 'shmSize',
};

/** Converts `devices`, `privileged` and similar keys to labels. The values are validated later, with the other labels. */
export function privilegeLabels(scope: Scope, path: Path, service: ComposeService): Record<string, string> {
  const labels: Record<string, string> = {};
  if (service.deploy?.resources?.reservations?.devices?.length) {
    labels[optionLabel('gpu')] = service.deploy.labels?.[optionLabel('gpu')] ?? defaultGpuKind;
  }
  for (const key of Object.keys(optionByKey) as Key[]) {
    const value = service[key];
    if (value === undefined || value === false || (Array.isArray(value) && value.length === 0)) continue;
    const label = optionLabel(optionByKey[key]);
    if (service.deploy?.labels?.[label] !== undefined) {
      scope.error([...path, key], `duplicates the label ${label} under deploy.labels: keep one of the two`);
    }
    labels[label] = Array.isArray(value) ? value.join(',') : String(value);
  }
  return labels;
}
