/**
 * Decides where the images of services with a `build` section come from. In: the project, the services in the cluster, the nodes
 * and the flags of `compose up`. Out: each image's source, and the platform to build it for. Pure.
 */
import { clusterDigestOf } from '../../../proto/images/cluster-images.ts';
import { fullImageName } from '../../../proto/images/references.ts';
import { imageOf, isPinnedFrom } from '../../../proto/images/resolution.ts';
import type { ClusterNode, ServiceSpec } from '../../../proto/objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../../proto/options/placement-constraint.ts';
import {
  normalizedPlatform,
  platformName,
  platformsOfNodes,
  runsOn,
} from '../../../proto/options/platforms.ts';
import { ShoalError } from '../../../proto/runtime/errors.ts';
import { type Project, type ProjectService, serviceName } from './project.ts';

type Services = Readonly<Record<string, ProjectService>>;

export interface ProjectBuild {
  /** The name that Compose gives the image. */
  readonly image: string;
  /** The service that Compose is asked to build. */
  readonly builder: string;
  /** The services in this deploy that run the image. */
  readonly services: readonly string[];
  /** The services that define a different build for the same image name. */
  readonly overruled: readonly string[];
  /** `builds` is `always` when a service has `pull_policy: build`. `pulls` is `never` when no registry may be queried for the image. */
  readonly builds: 'always' | 'missing';
  readonly pulls: 'missing' | 'never';
  /** The platforms that each `platform` or `build.platforms` key allows. The image's platform must be in every list. */
  readonly platforms: readonly { readonly key: string; readonly allowed: readonly string[] }[];
  /** The deployed specs of the stack that run this image, whether it came from a build or a registry. */
  readonly deployed: readonly ServiceSpec[];
}

export function imageNameOf(projectName: string, name: string, { image, build }: ProjectService) {
  return image || (build ? `${projectName}-${name}` : image);
}

/** Returns the service that builds the image for service `name`, or undefined when that image is not built. */
export function builderOf(project: Project, allServices: Services, name: string): string | undefined {
  const services = { ...allServices, ...project.services };
  const fullName = (one: string) => fullImageName(imageNameOf(project.name, one, services[one]!) ?? '');
  const isDeployed = (one: string) => Object.hasOwn(project.services, one);
  const candidates = Object.keys(services)
    .filter((one) => services[one]!.build && (isDeployed(one) || !services[one]!.profiles?.length))
    .filter((one) => fullName(one) === fullName(name))
    .sort();
  const wanted = candidates.find(isDeployed) ?? candidates[0];
  // Always pick the same builder, no matter which services are deployed, because Compose writes the builder's name into the image.
  return candidates.find((one) => isSameBuild(services[one]!, services[wanted!]!));
}

function isSameBuild(a: ProjectService, b: ProjectService): boolean {
  return JSON.stringify(a.build) === JSON.stringify(b.build);
}

export function buildsOf(
  project: Project,
  allServices: Services,
  deployed: readonly ServiceSpec[],
): ProjectBuild[] {
  const all = { ...allServices, ...project.services };
  const builders = Object.keys(project.services).map(
    (name) => [name, builderOf(project, allServices, name)] as const,
  );
  return [...new Set(builders.flatMap(([, builder]) => builder ?? []))].map((builder) => {
    const own = all[builder]!;
    const services = builders.filter((pair) => pair[1] === builder).map(([name]) => name);
    const image = imageNameOf(project.name, builder, own)!;
    const policies = services.map((name) => all[name]!.pull_policy);
    const declared = [...new Set([builder, ...services])].map((name) => ({
      key: `services.${name}.platform`,
      allowed: all[name]!.platform ? [all[name]!.platform] : [],
    }));
    const listed = { key: `services.${builder}.build.platforms`, allowed: own.build?.platforms ?? [] };
    return {
      image,
      builder,
      services,
      overruled: services.filter((name) => all[name]!.build && !isSameBuild(all[name]!, own)),
      builds: policies.includes('build') ? 'always' : 'missing',
      pulls: !own.image || policies.includes('build') || policies.includes('never') ? 'never' : 'missing',
      platforms: [listed, ...declared].filter(({ allowed }) => allowed.length > 0),
      deployed: deployed.filter(
        (spec) => isPinnedFrom(imageOf(spec), image) || fullImageName(imageOf(spec)) === fullImageName(image),
      ),
    };
  });
}

/** Returns the secrets to deploy. Secrets that only builds use stay on the user's machine. */
export function secretsToDeploy(project: Project, allServices: Services): NonNullable<Project['secrets']> {
  const ofBuilds = Object.values(allServices).flatMap(({ build }) => build?.secrets ?? []);
  const ofTasks = Object.values(project.services).flatMap(({ secrets }) => secrets ?? []);
  const isDeployed = (name: string) =>
    ofTasks.some(({ source }) => source === name) || !ofBuilds.some(({ source }) => source === name);
  return Object.fromEntries(Object.entries(project.secrets ?? {}).filter(([name]) => isDeployed(name)));
}

export interface SourceFacts {
  /** True with `--build`, false with `--no-build`. */
  readonly buildFlag: boolean | undefined;
  /** Whether to resolve an already deployed tag again. */
  readonly isPulled: boolean;
  /** Whether a registry has the image. Undefined until the registry has been queried. */
  readonly isInRegistry?: boolean;
}

/**
 * Where an image comes from:
 *
 * - `keep`: the deployed image stays.
 * - `ask`: the source depends on whether a registry has the image.
 * - `pull`: the name is resolved as for a service without `build`.
 * - `build`: Compose builds the image, which is then sent to the cluster.
 * - `send`: the image in the user's Docker is sent to the cluster.
 */
export type ImageSource = 'keep' | 'ask' | 'pull' | 'build' | 'send';

export function chooseImageSource(
  build: ProjectBuild,
  { buildFlag, isPulled, isInRegistry }: SourceFacts,
): ImageSource {
  if (buildFlag ?? build.builds === 'always') return 'build';
  const isDeployed = build.deployed.some((spec) => hasAllowedPlatform(build, spec));
  if (build.pulls !== 'never' && (isPulled || !isDeployed) && isInRegistry !== false)
    return isInRegistry ? 'pull' : 'ask';
  if (isDeployed) return 'keep';
  return buildFlag === false ? 'send' : 'build';
}

/** An image from a registry may have more platforms than the project builds. */
function hasAllowedPlatform({ platforms }: ProjectBuild, spec: ServiceSpec): boolean {
  const [platform] = spec.TaskTemplate.Placement?.Platforms ?? [];
  if (!platform || !clusterDigestOf(imageOf(spec))) return true;
  return platforms.every(({ allowed }) => allowed.map(normalizedPlatform).includes(platformName(platform)));
}

/** Returns the deployed spec whose image service `name` keeps. Returns undefined when that image comes from a registry. */
export function keptSpecOf(build: ProjectBuild, stackName: string, name: string): ServiceSpec | undefined {
  const usable = build.deployed.filter((spec) => hasAllowedPlatform(build, spec));
  const spec = usable.find(({ Name }) => Name === serviceName(stackName, name)) ?? usable[0];
  return spec && clusterDigestOf(imageOf(spec)) ? spec : undefined;
}

export interface BuildPlatform {
  /** The platform to build for, spelled as in the compose file if the file names it. */
  readonly platform: string;
  /** The platforms of other eligible nodes, which the image doesn't support. */
  readonly others: readonly string[];
}

/**
 * Chooses the platform to build for. `specs` are the services that run the image, and `nodes` are the nodes that can pull it. The
 * deployed platform is preferred, so that no task moves. Next comes `native`, which needs no emulation.
 */
export function buildPlatformOf(
  build: ProjectBuild,
  specs: readonly ServiceSpec[],
  nodes: readonly ClusterNode[],
  native: string | undefined,
): BuildPlatform {
  const ofServices = specs.map((spec) => platformsOfNodes(eligibleNodes(spec, nodes)));
  let possible = platformsOfNodes(nodes).filter((name) => ofServices.every((names) => names.includes(name)));
  if (possible.length === 0) {
    const each = build.services.map((name, at) => `${name} runs on ${ofServices[at]!.join(' or ')}`);
    throw new ShoalError(
      'failed-precondition',
      `services.${build.builder}.build: the image ${build.image} can be built for only one platform, but ${each.join(', ')}: give each service its own image`,
    );
  }
  for (const { key, allowed } of build.platforms) {
    const left = possible.filter((name) => allowed.some((text) => runsOn(text, name)));
    if (left.length === 0) {
      throw new ShoalError(
        'failed-precondition',
        `${key}: an image for ${allowed.join(' or ')} can't run on the service's nodes, which are ${possible.join(' and ')}: change or remove this key`,
      );
    }
    possible = left;
  }
  const deployed = build.deployed
    .filter((spec) => clusterDigestOf(imageOf(spec)))
    .flatMap((spec) => spec.TaskTemplate.Placement?.Platforms ?? []);
  const chosen =
    [...deployed.map(platformName), native].find((name) => name && possible.includes(name)) ?? possible[0]!;
  const allowed = build.platforms[0]?.allowed ?? [];
  const platform =
    allowed.find((text) => normalizedPlatform(text) === chosen) ??
    allowed.find((text) => runsOn(text, chosen)) ??
    chosen;
  return { platform, others: possible.filter((name) => !runsOn(platform, name)) };
}

/** If no node suits the service yet, all nodes count as eligible. The service then waits, as it would with any image. */
function eligibleNodes(spec: ServiceSpec, nodes: readonly ClusterNode[]): readonly ClusterNode[] {
  const constraints = parseConstraints(spec.TaskTemplate.Placement?.Constraints);
  // The API omits a node's `Private` field, so it is filled in here.
  const matching = nodes.filter((node) =>
    matchesConstraints(constraints, { ...node, Private: { ...node.Private, Role: node.Spec.Role } }),
  );
  const available = matching.filter(
    ({ Spec, Status }) => Spec.Availability === 'active' && Status.State === 'ready',
  );
  return [available, matching].find(({ length }) => length > 0) ?? nodes;
}
