/**
 * Resolves the tags of images to digests, for the command line client and the dashboard. In: specs of services, and a
 * function that asks a manager's engine about an image. Out: specs that name a digest and its platforms, and a warning
 * for each image that could not be resolved.
 */
import type { Platform, ServiceSpec } from '../objects/objects.ts';
import { isShoalError, messageOf } from '../runtime/errors.ts';
import { familiarName, fullImageName } from './references.ts';

/** Docker's label with the image as the stack's file names it. */
export const stackImageLabel = 'com.docker.stack.image';

/** Engines have no limit for a registry that accepts a request and doesn't answer it. */
export const lookUpTimeoutMs = 20_000;

export const resolveChoices = ['always', 'changed', 'never'] as const;
export type ResolveImage = (typeof resolveChoices)[number];

/** The engine's response to `GET /distribution/NAME/json`. */
export interface Distribution {
  readonly Descriptor: { readonly digest: string };
  readonly Platforms?: readonly { readonly architecture?: string; readonly os?: string }[] | null;
}

/** Sends a GET request with the credentials for `image`, if there are any. */
export type LookUp = (path: string, image: string) => Promise<Distribution>;

export interface Resolved {
  readonly specs: ServiceSpec[];
  readonly warnings: string[];
}

/**
 * As `docker stack deploy --resolve-image`. `deployed` has the specs that the cluster has. A manager keeps the digest of
 * a service whose image arrives with the same name and without one.
 */
export async function resolveStackImages(
  specs: readonly ServiceSpec[],
  deployed: readonly ServiceSpec[],
  when: ResolveImage,
  lookUp: LookUp,
): Promise<Resolved> {
  const storedOf = ({ Name }: ServiceSpec) => deployed.find((one) => one.Name === Name);
  const isWanted = (spec: ServiceSpec) =>
    when === 'always' || (when === 'changed' && storedOf(spec)?.Labels[stackImageLabel] !== imageOf(spec));
  const keepsDigest = (spec: ServiceSpec) => {
    const stored = storedOf(spec);
    return stored !== undefined && isPinnedFrom(imageOf(stored), imageOf(spec));
  };
  const answers = await lookUpAll(specs.filter(isWanted).map(imageOf), lookUp);
  const warnings = new Set<string>();
  const resolved = specs.map((spec) => {
    const answer = isWanted(spec) ? answers.get(imageOf(spec)) : undefined;
    if (answer?.found) return pinned(spec, answer.found);
    if (answer?.reason) warnings.add(warningOf(imageOf(spec), answer.reason, keepsDigest(spec)));
    return spec;
  });
  return { specs: resolved, warnings: [...warnings] };
}

/**
 * For a service that is created, or that is given an image. The platforms of its former image are dropped. Without
 * `lookUp`, the image stays as it is.
 */
export async function resolveImage(
  given: ServiceSpec,
  lookUp: LookUp | undefined,
): Promise<{ spec: ServiceSpec; warnings: string[] }> {
  const { Platforms, ...Placement } = given.TaskTemplate.Placement ?? {};
  const spec = Platforms ? { ...given, TaskTemplate: { ...given.TaskTemplate, Placement } } : given;
  if (!lookUp) return { spec, warnings: [] };
  const { specs, warnings } = await resolveStackImages([spec], [], 'always', lookUp);
  return { spec: specs[0]!, warnings };
}

/** Whether `stored` is the tag `requested` with a digest. */
export function isPinnedFrom(stored: string, requested: string): boolean {
  const [name = '', digest] = stored.split('@');
  return digest !== undefined && fullImageName(name) === fullImageName(requested);
}

/** The image without its digest, if it has a tag too. */
export function withoutDigest(image: string): string {
  return /^([^@]+:[\w.-]+)@/.exec(image)?.[1] ?? image;
}

export function imageOf(spec: ServiceSpec): string {
  return spec.TaskTemplate.ContainerSpec.Image;
}

/** Neither field: there is nothing to ask, and nothing to warn of. */
interface Answer {
  readonly found?: Distribution;
  readonly reason?: string;
}

/** Each image once, so that services with the same tag get the same digest. */
async function lookUpAll(images: readonly string[], lookUp: LookUp): Promise<Map<string, Answer>> {
  const asked = new Map<string, Promise<Answer>>();
  const answers = images.map(async (image) => {
    const name = fullImageName(image);
    if (!asked.has(name)) asked.set(name, answerOf(image, lookUp));
    return [image, await asked.get(name)!] as const;
  });
  return new Map(await Promise.all(answers));
}

/** Other text is refused by the manager, and must not become part of a path. */
const reference = /^\w[\w.:@-]*(\/\w[\w.:@-]*)*$/;
const imageId = /^(sha256:)?[0-9a-f]{64}$/;

async function answerOf(image: string, lookUp: LookUp): Promise<Answer> {
  if (!reference.test(image) || imageId.test(image)) return {};
  try {
    return { found: await lookUp(`/distribution/${image}/json`, image) };
  } catch (error) {
    // A simulated engine has no registry, and an image with a digest is the same on all nodes anyway.
    if (isShoalError(error, 'not-supported') || image.includes('@')) return {};
    return { reason: messageOf(error).replace(/\s+/g, ' ').trim() };
  }
}

function pinned(spec: ServiceSpec, { Descriptor, Platforms }: Distribution): ServiceSpec {
  const { TaskTemplate } = spec;
  const image = imageOf(spec);
  const Image = image.includes('@') ? image : `${familiarName(image)}@${Descriptor.digest}`;
  const platforms = platformsOf(Platforms ?? []);
  const placement = platforms.length > 0 && {
    Placement: { ...TaskTemplate.Placement, Platforms: platforms },
  };
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, Image };
  return { ...spec, TaskTemplate: { ...TaskTemplate, ContainerSpec, ...placement } };
}

/** Attestations are listed as `unknown`. As with Docker, `arm` stands for all architectures, because nodes have several names for it. */
function platformsOf(listed: NonNullable<Distribution['Platforms']>): Platform[] {
  const platforms = listed
    .filter(({ os }) => os !== 'unknown')
    .map(({ architecture = '', os = '' }) => ({
      Architecture: architecture === 'arm' ? '' : architecture,
      OS: os,
    }));
  return [...new Map(platforms.map((one) => [`${one.OS}/${one.Architecture}`, one])).values()];
}

function warningOf(image: string, reason: string, keepsDigest: boolean): string {
  const consequence = keepsDigest
    ? 'Its services keep the digest that they have, so a newer image with this tag is not deployed.'
    : 'Each node will access it independently, possibly leading to different nodes running different versions of the image.';
  const needsLogin = /unauthorized|denied|authentication|authorization|credentials/i.test(reason);
  const remedy = needsLogin
    ? ' If the image is private, run "docker login" and use --with-registry-auth.'
    : '';
  return `image ${image} could not be accessed on a registry to record its digest (${reason}). ${consequence}${remedy}`;
}
