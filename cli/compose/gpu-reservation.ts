/**
 * Compiles a service's requests for GPUs (`gpus` and `deploy.resources.reservations.devices`). A count becomes generic resources, which the scheduler
 * assigns. The other forms reserve nothing, and become service options. Pure.
 */
import { cdiName } from '../../proto/options/privileges.ts';
import { optionLabel } from '../../proto/options/service-options.ts';
import type { ComposeService } from './schema.ts';
import type { Scope } from './scope.ts';
import type { Path } from './yaml/yaml-tree.ts';

/** The capabilities that the engine's driver for NVIDIA GPUs has. */
const gpuCapability = /^(gpu|nvidia|compute|compat32|graphics|utility|video|display)$/;

export interface Gpus {
  readonly reserved: { readonly Kind: string; readonly Value: number } | undefined;
  /** The fields of the option `gpus`. */
  readonly fields: readonly string[];
  readonly cdiNames: readonly string[];
}

/** Merges the service's requests, and reports those that no engine can serve. */
export function gpusOf(scope: Scope, path: Path, { deploy, gpus = [] }: ComposeService): Gpus {
  const devicesPath = [...path, 'deploy', 'resources', 'reservations', 'devices'];
  const requests = [
    ...(deploy?.resources?.reservations?.devices ?? []).map(
      (one, at) => [one, [...devicesPath, at]] as const,
    ),
    ...gpus.map((one, at) => [one, [...path, 'gpus', at]] as const),
  ];
  const [fields, forms, cdiNames] = [new Set<string>(), new Set<string>(), [] as string[]];
  let sum = 0;
  for (const [{ capabilities = ['gpu'], count, device_ids: ids = [], driver }, at] of requests) {
    const report = (key: string, message: string): void => scope.error([...at, key], message);
    if (driver === 'cdi') {
      if (ids.length > 0 && ids.every((id) => cdiName.test(id))) cdiNames.push(...ids);
      else report('device_ids', 'must list CDI names, such as nvidia.com/gpu=all');
      continue;
    }
    if (!capabilities.some((name) => gpuCapability.test(name)))
      report('capabilities', 'only GPUs can be reserved here ([gpu]): list other devices under devices');
    if (driver && driver !== 'nvidia')
      report('driver', `must be nvidia or cdi, not ${JSON.stringify(driver)}`);
    if (count === 0) report('count', 'must be all or at least 1: to run without GPUs, remove the request');
    if (typeof count === 'number' && count > 0) {
      sum += count;
      forms.add('count');
    } else {
      if (count !== undefined || ids.length === 0) forms.add('all');
      fields.add(ids.length > 0 ? `device=${ids.join(',')}` : 'all');
      if (driver) fields.add(`driver=${driver}`);
    }
    if (ids.length > 0) forms.add('device_ids');
    if (forms.size > 1)
      scope.error(at, `GPUs are requested by ${[...forms].join(' and by ')}: keep one form`);
    if (capabilities.some((name) => name !== 'gpu')) fields.add(`capabilities=${capabilities.join(',')}`);
  }
  const Kind = deploy?.labels?.[optionLabel('gpu')] ?? 'gpu';
  return { reserved: sum > 0 ? { Kind, Value: sum } : undefined, fields: [...fields], cdiNames };
}
