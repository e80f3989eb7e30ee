/**
 * Keeps the `shoal.*` settings that a service got from flags. In: the spec from the files, and the deployed service. Out: the spec to deploy, and
 * the names of the settings that belong to the files. Pure.
 *
 * Each label is one setting, with two exceptions. In `shoal.route`, each route is a setting, and so is each option of a route. In
 * `shoal.publish-addresses`, each entry is a setting.
 */
import {
  keptAddresses,
  portAddressesLabel,
  withStoredAddresses,
} from '../../proto/networks/port-addresses.ts';
import type { Labels, Service, ServiceSpec } from '../../proto/objects/objects.ts';
import { optionLabel, optionPrefix } from '../../proto/options/service-options.ts';
import { volumeMountsOf } from '../../proto/options/volume-mounts.ts';
import { isBelow, protections } from '../../proto/routes/protection.ts';
import {
  formatRoutes,
  isRestricted,
  parseEntries,
  type Route,
  routeFinder,
  routeLabel,
  routeName,
  routesOf,
} from '../../proto/routes/route.ts';
import { isShoalError, ShoalError } from '../../proto/runtime/errors.ts';
import { plainShoal, shoal } from '../../proto/syntax/recommended-commands.ts';
import { deployedStack } from '../model/images/project-images.ts';
import { stackByLabel } from '../model/kinds/kind.ts';
import type { View } from '../model/view.ts';
import { deploymentsOf } from './deployments.ts';

/** These labels describe the ports and mounts, which a deploy replaces, so they are never kept as a whole. */
const neverKept = (['publishAddresses', 'publishIpv4Only', 'files.writable', 'files.userOwned'] as const).map(
  optionLabel,
);
const copiesLabel = optionLabel('volume.copies');
const routeOptions = [
  'protocol',
  'stripsPrefix',
  'isSticky',
  'isCompressed',
  'hasHsts',
  'rate',
  'allow',
  'passwords',
  'auth',
  'isPublic',
] as const;
/** Limits the settings that the files no longer have, because some projects have new host names for each branch. */
const mostFormerSettings = 200;

function plainSettings(labels: Labels): string[] {
  return Object.keys(labels).filter(
    (label) => label.startsWith(optionPrefix) && label !== routeLabel && !neverKept.includes(label),
  );
}

function routeSetting(route: Route, option?: string): string {
  return option ? `${routeName(route)} ${option}` : routeName(route);
}

function addressSettings(labels: Labels): string[] {
  return labels[portAddressesLabel]?.split(',') ?? [];
}

function settingsOf(labels: Labels): string[] {
  const ofRoutes = routesOf(labels).flatMap((route) => [
    routeSetting(route),
    ...routeOptions.filter((option) => route[option]).map((option) => routeSetting(route, option)),
  ]);
  return [...plainSettings(labels), ...ofRoutes, ...addressSettings(labels)];
}

/** Returns the settings that the files have given the service so far. */
export function fileSettingsOf(view: View, service: Service): string[] {
  return service.Private.FileSettings ?? settingsOfDeployments(view, service);
}

/**
 * A service without the record still has its revisions in the stack's history. A deploy of other services records revisions from flags too, so
 * only those count that were made at the time of their deployment, or else the oldest.
 */
function settingsOfDeployments(view: View, service: Service): string[] {
  const stack = deployedStack(view, stackByLabel(service) ?? '');
  const own = new Map(view.find('revision', 'service', service.ID).map((one) => [one.ID, one.Spec]));
  const recorded = (stack ? deploymentsOf(stack) : []).flatMap(({ Revisions = [], DeployedAt }) =>
    Revisions.filter((id) => own.has(id)).map((id) => ({ id, DeployedAt })),
  );
  const deployed = recorded.filter(({ id, DeployedAt }) =>
    service.Private.History?.some(({ RevisionID, At }) => RevisionID === id && At === DeployedAt),
  );
  const revisions = deployed.length > 0 ? deployed : recorded.slice(-1);
  return [...new Set(revisions.flatMap(({ id }) => settingsOf(own.get(id)!.Labels)))];
}

/** Adds the settings of `spec` to the `earlier` settings of the files. For `copiesByFlag`, see CompiledStack. */
export function withSettingsOf(
  spec: ServiceSpec,
  earlier: readonly string[],
  copiesByFlag: readonly string[] = [],
): string[] {
  const present = new Set(settingsOf(spec.Labels));
  // A label that the service kept would override the number on its volume.
  if (volumeMountsOf(spec, spec.Name).some(({ copies }) => copies)) present.add(copiesLabel);
  const all = [...present, ...earlier.filter((name) => !present.has(name)).slice(0, mostFormerSettings)];
  return copiesByFlag.includes(spec.Name) ? all.filter((name) => name !== copiesLabel) : all;
}

/** Adds those of the `deployed` labels to `spec` that it lacks, and that are not among the `fileSettings`. `specs` are all services of the deploy. */
export function withFlagSettings(
  spec: ServiceSpec,
  deployed: Labels,
  fileSettings: ReadonlySet<string>,
  specs: readonly ServiceSpec[],
): ServiceSpec {
  const kept = plainSettings(deployed).filter((label) => !fileSettings.has(label) && !(label in spec.Labels));
  const routes = withFlagRoutes(spec.Labels, routesOf(deployed), fileSettings, specs);
  const Labels = {
    ...spec.Labels,
    ...Object.fromEntries(kept.map((label) => [label, deployed[label]!])),
    ...(routes && { [routeLabel]: formatRoutes(routes) }),
  };
  return { ...spec, Labels };
}

/** Gives `spec` the protection that flags have added to `removed` services, for the routes whose requests it takes over, as after a renaming. */
export function withProtectionOf(
  view: View,
  removed: readonly Service[],
  spec: ServiceSpec,
  specs: readonly ServiceSpec[],
): ServiceSpec {
  let { Labels } = spec;
  const own = new Set(routesOf(Labels).map(routeName));
  let successorOf: ReturnType<typeof routeFinder> | undefined;
  for (const service of removed) {
    const taken = routesOf(service.Spec.Labels)
      .filter(isRestricted)
      .filter((route) => {
        successorOf ??= routeFinder(specs.flatMap((one) => routesOf(one.Labels)));
        const successor = successorOf(routeName(route));
        return successor !== undefined && own.has(routeName(successor));
      });
    const routes =
      taken.length > 0 && withFlagRoutes(Labels, taken, new Set(fileSettingsOf(view, service)), specs);
    if (routes) Labels = { ...Labels, [routeLabel]: formatRoutes(routes) };
  }
  return { ...spec, Labels };
}

/** Gives the ports of `spec` those of their `deployed` addresses that are not among the `fileSettings`. Throws 'invalid-argument'. */
export function withFlagAddresses(
  spec: ServiceSpec,
  deployed: ServiceSpec | undefined,
  fileSettings: ReadonlySet<string>,
): ServiceSpec {
  const ofFlags = addressSettings(deployed?.Labels ?? {}).filter((entry) => !fileSettings.has(entry));
  const before = { ...deployed, Labels: { [portAddressesLabel]: ofFlags.join() } };
  return withStoredAddresses(spec, ofFlags.length > 0 ? keptAddresses(spec, before) : []);
}

/**
 * Keeps `allow`, `passwords` and `auth` in an update from one of Docker's clients, which replace the whole label without knowing of the flags. Adding the option
 * `public` ends the protection. Returns the spec, and a warning for each route that has kept something.
 */
export function withKeptProtection(
  spec: ServiceSpec,
  deployed: Labels,
): { spec: ServiceSpec; warnings: string[] } {
  const asked = new Map(routesOf(spec.Labels).map((route) => [routeName(route), route]));
  const losing = routesOf(deployed).flatMap((route) => {
    const next = asked.get(routeName(route));
    if (!next) return isRestricted(route) ? [route] : [];
    if (next.isPublic && !route.isPublic) return [];
    const lost = protections.filter((option) => route[option] && !next[option]);
    return lost.length > 0 ? [{ ...next, ...Object.fromEntries(lost.map((one) => [one, route[one]])) }] : [];
  });
  const names = new Set(losing.map(routeName));
  const routes = withFlagRoutes(spec.Labels, losing, names, [spec]);
  if (!routes) return { spec, warnings: [] };
  const warnings = routes
    .map(routeName)
    .filter((name) => names.has(name))
    .map(
      (name) =>
        `service ${spec.Name}: route ${name} keeps its protection. To end it, add the option public to that route in the label ${routeLabel}, or run "${plainShoal} service update --route-rm ${name} ${spec.Name}"`,
    );
  return { spec: { ...spec, Labels: { ...spec.Labels, [routeLabel]: formatRoutes(routes) } }, warnings };
}

/** Returns undefined if the label stays as the files have it. */
function withFlagRoutes(
  labels: Labels,
  deployed: readonly Route[],
  fileSettings: ReadonlySet<string>,
  specs: readonly ServiceSpec[],
): Route[] | undefined {
  // An invalid entry must reach the check of the spec.
  if (parseEntries(labels[routeLabel] ?? '').some((entry) => 'fault' in entry)) return undefined;
  const inFiles = routesOf(labels);
  const named = new Map(inFiles.map((route) => [routeName(route), route]));
  const allInFiles = specs.flatMap(({ Labels }) => routesOf(Labels));
  let successorOf: ReturnType<typeof routeFinder> | undefined;
  const kept = new Map<string, Route>();
  for (const route of deployed) {
    const name = routeName(route);
    const options = routeOptions.filter((one) => route[one] && !fileSettings.has(routeSetting(route, one)));
    const ofFlags = Object.fromEntries(options.map((option) => [option, route[option]]));
    const inFile = named.get(name);
    if (inFile) {
      if (options.length > 0 && (!inFile.redirect || route.redirect))
        kept.set(name, { ...inFile, ...ofFlags });
    } else if (!fileSettings.has(name)) kept.set(name, route);
    else if (isRestricted(ofFlags)) {
      // The files have dropped the route. If another route got its requests or inherits from it, requests would lose their protection.
      successorOf ??= routeFinder(allInFiles);
      if (successorOf(name) || allInFiles.some((other) => isBelow(other, route))) kept.set(name, route);
    }
  }
  if (kept.size === 0) return undefined;
  const added = [...kept.values()].filter((route) => !named.has(routeName(route)));
  return [...inFiles.map((route) => kept.get(routeName(route)) ?? route), ...added];
}

/** The files don't show the labels that `spec` has kept, so an error names those labels. */
export function checkMerged(
  spec: ServiceSpec,
  ofFiles: ServiceSpec,
  check: ((spec: ServiceSpec) => void) | undefined,
): void {
  try {
    check?.(spec);
  } catch (error) {
    const kept = Object.keys(spec.Labels).filter(
      (label) => label.startsWith(optionPrefix) && !(label in ofFiles.Labels),
    );
    if (!isShoalError(error) || kept.length === 0) throw error;
    const advice = `The deploy keeps ${kept.join(', ')}, which the files don't set. To remove a label, run: ${shoal} service update --label-rm LABEL ${spec.Name}`;
    throw new ShoalError(error.code, `${error.message}\n${advice}`, { cause: error });
  }
}
