/** The labels that go with a service's routes, and the secrets and configs that they name. */
import type { Labels } from '../objects/objects.ts';
import { routesOf } from '../routes/route.ts';
import { namesOfDependency, optionLabel, serviceOption } from './service-options.ts';

/** Returns the secrets with the certificates and passwords of a service's routes, as the labels name them. */
export function routeSecretsOf(labels: Labels): string[] {
  const passwords = routesOf(labels).flatMap((route) => route.passwords ?? []);
  return [...serviceOption(labels, 'route.certificate'), ...passwords];
}

/** Returns the full names that those secrets may have. */
export function routeSecretNames(labels: Labels): string[] {
  return routeSecretsOf(labels).flatMap((service) => namesOfDependency(labels, { service }));
}

/** Returns the full names that the config with the error page of a service's routes may have. */
export function errorPageNames(labels: Labels): string[] {
  const name = serviceOption(labels, 'route.errorPage');
  return name === undefined ? [] : namesOfDependency(labels, { service: name });
}

/** The labels that have no effect without a route. */
export const routeDetailLabels = (['route.certificate', 'route.headers', 'route.errorPage'] as const).map(
  optionLabel,
);
