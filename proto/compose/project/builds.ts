/**
 * Decides about the images of a project that have a `build`. In: the project, the services in the cluster, the nodes and
 * the flags of `compose up`. Out: where each image comes from, and the platform to build it for. Pure.
 */
import { clusterDigestOf } from '../../images/cluster-images.ts';
import { fullImageName } from '../../images/references.ts';
import { imageOf, isPinnedFrom } from '../../images/resolution.ts';
import type { ClusterNode, ServiceSpec } from '../../objects/objects.ts';
import { matchesConstraints, parseConstraints } from '../../options/placement-constraint.ts';
import { normalizedPlatform, platformName, platformsOfNodes } from '../../options/platforms.ts';
import { ShoalError } from '../../runtime/errors.ts';
import { type Project, type ProjectService, serviceName } from './project.ts';

type Services = Readonly<Record<string, ProjectService>>;

export interface ProjectBuild {
  /** The name that Compose gives the image. */
  readonly image: string;
  /** The service that Compose is asked to build. */
  readonly builder: string;
  /** The services to deploy that run the image. */
  readonly services: readonly string[];
  /** The services among them that describe another build under the same name. */
  readonly overruled: readonly string[];
  /** `always` when one of them has `pull_policy: build`; `never` when no registry is to be asked for the image. */
  readonly builds: 'always' | 'missing';
  readonly pulls: 'missing' | 'never';
  /** Each list comes from a key `platform` or `build.platforms`, and the image's platform has to be in all of them. */
  readonly platforms: readonly { readonly key: string; readonly allowed: readonly string[] }[];
  /** The deployed specs of the stack that run this image, whether it came from a build or a registry. */
  readonly deployed: readonly ServiceSpec[];
}

export function imageNameOf(projectName: string, name: string, { image, build }: ProjectService) {
  return image || (build ? `${projectName}-${name}` : image);
}

/** The service that builds the image of the service `name`, if there is one. */
export function builderOf(project: Project, allServices: Services, name: string): string | undefined {
  const services = { ...allServices, ...project.services };
  const fullName = (one: string) => fullImageName(imageNameOf(project.name, one, services[one]!) ?? '');
  const isDeployed = (one: string) => Object.hasOwn(project.services, one);
  const candidates = Object.keys(services)
    .filter((one) => services[one]!.build && (isDeployed(one) || !services[one]!.profiles?.length))
    .filter((one) => fullName(one) === fullName(name))
    .sort();
  const wanted = candidates.find(isDeployed) ?? candidates[0];
  // Compose writes the service's name into the image. So the same one builds it, whichever services are deployed.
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

/** The secrets that only builds use stay on the user's machine. */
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
  /** Whether a tag that is deployed already is to be resolved again. */
  readonly isPulled: boolean;
  /** Undefined until that has been asked. */
  readonly isInRegistry?: boolean;
}

/**
 * - `keep`: the image that is deployed
 * - `ask`: it depends on whether a registry has the image
 * - `pull`: what its name resolves to, as for a service without `build`
 * - `build`: Compose builds it, and it is sent to the cluster
 * - `send`: the image that the user's Docker has is sent to the cluster
 */
export type ImageSource = 'keep' | 'ask' | 'pull' | 'build' | 'send';

export function sourceOf(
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

/** The deployed spec whose image in the cluster the service `name` keeps. Undefined when its image is a registry's. */
export function keptSpecOf(build: ProjectBuild, stackName: string, name: string): ServiceSpec | undefined {
  const usable = build.deployed.filter((spec) => hasAllowedPlatform(build, spec));
  const spec = usable.find(({ Name }) => Name === serviceName(stackName, name)) ?? usable[0];
  return spec && clusterDigestOf(imageOf(spec)) ? spec : undefined;
}

export interface BuildPlatform {
  /** As the project spells it, if it names it. */
  readonly platform: string;
  /** The platforms of other nodes that could run the services, and that the image is not for. */
  readonly others: readonly string[];
}

/**
 * The platform to build for. `specs` are those of the services that run the image, and `nodes` those that can pull it.
 * Of several platforms, the deployed one comes first, so that no task moves, then `native`, which needs no emulation.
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
      `services.${build.builder}.build: the image ${build.image} is built for one platform, but ${each.join(', ')}: give each service an image of its own`,
    );
  }
  for (const { key, allowed } of build.platforms) {
    const left = possible.filter((name) => allowed.map(normalizedPlatform).includes(name));
    if (left.length === 0) {
      throw new ShoalError(
        'failed-precondition',
        `${key}: an image for ${allowed.join(' or ')} can't run on the nodes for it, which are ${possible.join(' and ')}: change or remove this key`,
      );
    }
    possible = left;
  }
  const deployed = build.deployed
    .filter((spec) => clusterDigestOf(imageOf(spec)))
    .flatMap((spec) => spec.TaskTemplate.Placement?.Platforms ?? []);
  const chosen =
    [...deployed.map(platformName), native].find((name) => name && possible.includes(name)) ?? possible[0]!;
  const spelled = build.platforms[0]?.allowed.find((text) => normalizedPlatform(text) === chosen);
  return { platform: spelled ?? chosen, others: possible.filter((name) => name !== chosen) };
}

/** A service that no node suits yet waits, as with any image. Its image is then built for one of all nodes. */
function eligibleNodes(spec: ServiceSpec, nodes: readonly ClusterNode[]): readonly ClusterNode[] {
  const constraints = parseConstraints(spec.TaskTemplate.Placement?.Constraints);
  // The API leaves `Private` out.
  const matching = nodes.filter((node) =>
    matchesConstraints(constraints, { ...node, Private: { ...node.Private, Role: node.Spec.Role } }),
  );
  const available = matching.filter(
    ({ Spec, Status }) => Spec.Availability === 'active' && Status.State === 'ready',
  );
  return [available, matching].find(({ length }) => length > 0) ?? nodes;
}
