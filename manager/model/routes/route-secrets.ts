/** The secrets that a service names for its routes' certificates and passwords, and the config with their error page. */
import { type Config, type Labels, type Secret, stackLabel } from '../../../proto/objects/objects.ts';
import { errorPageNames } from '../../../proto/options/route-options.ts';
import { serviceOption } from '../../../proto/options/service-options.ts';
import type { View } from '../view.ts';

/** Resolves each name to a secret: first within the service's stack, as a compose file would, and then among all secrets. */
export function routeSecrets(
  view: Pick<View, 'find'>,
  labels: Labels,
  names: readonly string[],
): { readonly name: string; readonly secret: Secret | undefined }[] {
  const stack = labels[stackLabel];
  const named = (name: string) => view.find('secret', 'name', name)[0];
  return names.map((name) => ({
    name,
    secret: (stack ? named(`${stack}_${name}`) : undefined) ?? named(name),
  }));
}

export function errorPageConfig(view: Pick<View, 'find'>, labels: Labels): Config | undefined {
  return errorPageNames(labels).flatMap((name) => view.find('config', 'name', name))[0];
}

export function certificateSecrets(view: Pick<View, 'find'>, labels: Labels) {
  return routeSecrets(view, labels, serviceOption(labels, 'route.certificate'));
}
