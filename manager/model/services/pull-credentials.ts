/**
 * Registry credentials expire, with some registries within hours. So images of earlier revisions are pulled with
 * the service's present credentials if they are for the same registry. Credentials don't make a task dirty
 * (dirty-task.ts).
 */

import { registryOf } from '../../../proto/images/references.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';

/** Returns a current or earlier `spec` of `service` with the current credentials, unless they are for another registry. */
export function withCurrentCredentials(service: Pick<Service, 'Spec'>, spec: ServiceSpec): ServiceSpec {
  const { Image, PullOptions } = service.Spec.TaskTemplate.ContainerSpec;
  const { TaskTemplate } = spec;
  const { ContainerSpec } = TaskTemplate;
  const isSame = PullOptions === undefined || PullOptions === ContainerSpec.PullOptions;
  if (isSame || registryOf(Image) !== registryOf(ContainerSpec.Image)) return spec;
  return { ...spec, TaskTemplate: { ...TaskTemplate, ContainerSpec: { ...ContainerSpec, PullOptions } } };
}
