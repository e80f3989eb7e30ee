/**
 * Chooses the registry credentials for a pull. Credentials can expire within hours, so images of earlier revisions are pulled with the service's current
 * credentials if the registry is the same. Credentials don't make a task dirty (dirty-task.ts).
 */

import { registryOf } from '../../../proto/images/references.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';

/** Returns `spec` (current or earlier) with the service's current credentials, unless the credentials are for another registry. */
export function withCurrentCredentials(service: Pick<Service, 'Spec'>, spec: ServiceSpec): ServiceSpec {
  const { Image, PullOptions } = service.Spec.TaskTemplate.ContainerSpec;
  const { TaskTemplate } = spec;
  const { ContainerSpec } = TaskTemplate;
  const isSame = PullOptions === undefined || PullOptions === ContainerSpec.PullOptions;
  if (isSame || registryOf(Image) !== registryOf(ContainerSpec.Image)) return spec;
  return { ...spec, TaskTemplate: { ...TaskTemplate, ContainerSpec: { ...ContainerSpec, PullOptions } } };
}
