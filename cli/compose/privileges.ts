/** Converts a service's requests for host privileges to service options. */
import { optionLabel, type ServiceOptions } from '../../proto/options/service-options.ts';
import type { Gpus } from './gpu-reservation.ts';
import type { ComposeService } from './schema.ts';
import type { Scope } from './scope.ts';
import type { Path } from './yaml/yaml-tree.ts';

type Key = 'devices' | 'gpus' | 'ipc' | 'pid' | 'privileged' | 'runtime' | 'security_opt' | 'shm_size';

const optionByKey: Readonly<Record<Key, keyof ServiceOptions>> = {
  devices: 'devices',
  gpus: 'gpus',
  ipc: 'ipc',
  pid: 'pid',
  privileged: 'privileged',
  runtime: 'runtime',
  security_opt: 'securityOpt',
  shm_size: 'shmSize',
};

/** Converts `devices`, `privileged` and similar keys to labels. The values are validated later, with the other labels. */
export function privilegeLabels(
  scope: Scope,
  path: Path,
  service: ComposeService,
  gpus: Gpus,
): Record<string, string> {
  const labels: Record<string, string> = gpus.reserved ? { [optionLabel('gpu')]: gpus.reserved.Kind } : {};
  const values = { ...service, devices: [...(service.devices ?? []), ...gpus.cdiNames], gpus: gpus.fields };
  for (const key of Object.keys(optionByKey) as Key[]) {
    const value = values[key];
    if (value === undefined || value === false || (Array.isArray(value) && value.length === 0)) continue;
    const label = optionLabel(optionByKey[key]);
    if (service.deploy?.labels?.[label] !== undefined) {
      scope.error([...path, key], `duplicates the label ${label} under deploy.labels: keep one of the two`);
    }
    labels[label] = Array.isArray(value) ? value.join(',') : String(value);
  }
  return labels;
}
