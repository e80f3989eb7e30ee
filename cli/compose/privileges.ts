/** Converts a service's requests for host privileges to service options. */

import type { Labels } from '../../proto/objects/objects.ts';
import { optionLabel } from '../../proto/options/service-options.ts';
import type { Gpus } from './gpu-reservation.ts';
import type { ComposeService } from './schema.ts';
import type { Scope } from './scope.ts';
import type { Path } from './yaml/yaml-tree.ts';

const optionByKey = {
  devices: 'devices',
  gpus: 'gpus',
  ipc: 'ipc',
  pid: 'pid',
  privileged: 'privileged',
  runtime: 'runtime',
  security_opt: 'securityOpt',
  shm_size: 'shmSize',
} as const;

/** Converts `devices`, `privileged` and similar keys to labels. The values are validated later, with the other labels. */
export function privilegeLabels(scope: Scope, path: Path, service: ComposeService, gpus: Gpus): Labels {
  const labels: Record<string, string> = gpus.reserved ? { [optionLabel('gpu')]: gpus.reserved.Kind } : {};
  const values = { ...service, devices: [...(service.devices ?? []), ...gpus.cdiNames], gpus: gpus.fields };
  for (const key of Object.keys(optionByKey) as (keyof typeof optionByKey)[]) {
    const value = values[key];
    if (value === undefined || value === false || (Array.isArray(value) && value.length === 0)) continue;
    const label = optionLabel(optionByKey[key]);
    scope.checkLabel([...path, key], service, label);
    labels[label] = Array.isArray(value) ? value.join(',') : String(value);
  }
  return labels;
}
