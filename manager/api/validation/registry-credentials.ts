/**
 * Registry credentials. Clients send them in a header; they are stored in the service's spec for the nodes that pull
 * its image, and never included in responses.
 */
import type { Request } from 'express';
import { isClusterImage } from '../../../proto/images/cluster-images.ts';
import { loginExpiry } from '../../../proto/images/logins.ts';
import { registryOf } from '../../../proto/images/references.ts';
import type { Service, ServiceSpec } from '../../../proto/objects/objects.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { shoal } from '../../../proto/syntax/recommended-commands.ts';
import { withPullOptions } from '../../model/services/service-changes.ts';
import { query } from '../http/request.ts';

/** The credentials in a request; empty when it has none. */
export function registryAuthOf(request: Request): string {
  const header = request.headers['x-registry-auth'];
  return typeof header === 'string' ? header : '';
}

/** Returns the credentials in an update request, or else the credentials of the service's current or previous spec. */
export function inheritedCredentials(request: Request, service: Service): string {
  const given = registryAuthOf(request);
  if (given !== '') return given;
  const from = query(request, 'registryAuthFrom');
  if (!['', 'spec', 'previous-spec'].includes(from)) {
    throw new ShoalError('invalid-argument', 'unsupported registryAuthFrom value');
  }
  if (from === 'previous-spec' && !service.PreviousSpec) {
    throw new ShoalError('invalid-argument', 'service does not have a previous spec');
  }
  return storedCredentials(from === 'previous-spec' ? service.PreviousSpec : service.Spec);
}

/** The credentials in a stored spec; empty when it has none. */
export function storedCredentials(spec: ServiceSpec | undefined): string {
  return spec?.TaskTemplate.ContainerSpec.PullOptions?.RegistryAuth ?? '';
}

/** Returns the spec with the given credentials, or the unchanged spec if the credentials are empty. */
export function withCredentials(spec: ServiceSpec, RegistryAuth: string): ServiceSpec {
  return RegistryAuth === '' ? spec : withPullOptions(spec, { RegistryAuth });
}

/** Returns one warning for each registry whose login in `specs` will expire. */
export function expiringLoginWarnings(specs: readonly ServiceSpec[]): string[] {
  const warnings = specs.flatMap((spec) => {
    const { Image } = spec.TaskTemplate.ContainerSpec;
    const expiry = loginExpiry(storedCredentials(spec));
    if (!expiry || isClusterImage(Image)) return [];
    return `the login for ${registryOf(Image)} expires ${expiry}. After that, a task with a private image can't move to a node that lacks the image. Deploy with a lasting token that can only pull, or keep the image in the cluster with "${shoal} image push"`;
  });
  return [...new Set(warnings)];
}
