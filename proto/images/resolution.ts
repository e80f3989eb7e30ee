/**
 * Resolves the tags of images to digests, for the command line client and the dashboard. In: specs of services, and
 * functions that ask a manager about images. Out: specs that name a digest and its platforms, and a warning for each
 * image that could not be resolved. An image that was pushed to the cluster comes before that of a registry.
 */
import type { ListedImage } from '../api/images.ts';
import { type Platform, type ServiceSpec, stackLabel } from '../objects/objects.ts';
import { isShoalError, messageOf } from '../runtime/errors.ts';
import { clusterNameOf, isClusterImage } from './cluster-images.ts';
import { familiarName, fullImageName, isImageId } from './references.ts';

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

export interface ImageSources {
  readonly lookUp: LookUp;
  /** Sends `GET /swarm/images`. */
  readonly listImages: () => Promise<readonly ListedImage[]>;
}

export interface Resolved {
  readonly specs: ServiceSpec[];
  readonly warnings: string[];
  /** One line for each name that stands for an image of the cluster. */
  readonly notes: string[];
}

/**
 * As `docker stack deploy --resolve-image`. `deployed` has the specs that the cluster has. A manager keeps the digest of
 * a service whose image arrives with the same name and without one.
 */
export async function resolveStackImages(
  specs: readonly ServiceSpec[],
  deployed: readonly ServiceSpec[],
  when: ResolveImage,
  { lookUp, listImages }: ImageSources,
): Promise<Resolved> {
  const storedOf = ({ Name }: ServiceSpec) => deployed.find((one) => one.Name === Name);
  const isWanted = (spec: ServiceSpec) =>
    when === 'always' || (when === 'changed' && storedOf(spec)?.Labels[stackImageLabel] !== imageOf(spec));
  const keepsDigest = (spec: ServiceSpec) => {
    const stored = storedOf(spec);
    return stored !== undefined && isPinnedFrom(imageOf(stored), imageOf(spec));
  };
  // A name that no registry had at the last deploy may have been pushed since.
  const open = specs.filter(
    (spec) => isPlainName(imageOf(spec)) && (isWanted(spec) || (when === 'changed' && !keepsDigest(spec))),
  );
  const listed = open.length > 0 ? await listImages().catch(noneIfUnknown) : [];
  const pushedOf = (spec: ServiceSpec) => (open.includes(spec) ? defaultImageOf(spec, listed) : undefined);
  const asked = specs.filter((spec) => isWanted(spec) && !pushedOf(spec) && !isSettled(spec));
  const answers = await lookUpAll(asked.map(imageOf), lookUp);
  const [warnings, notes] = [new Set<string>(), new Set<string>()];
  const resolved = specs.map((spec) => {
    const pushed = pushedOf(spec);
    if (pushed) {
      notes.add(
        `${familiarName(imageOf(spec))} is the image that was pushed to the cluster (${pushed.Digest.slice(7, 19)}); no registry is asked.`,
      );
      return withImage(spec, pushed.Reference, [pushed.Platform]);
    }
    const answer = asked.includes(spec) ? answers.get(imageOf(spec)) : undefined;
    if (answer?.found) return pinned(spec, answer.found);
    if (answer?.reason) warnings.add(warningOf(imageOf(spec), answer.reason, keepsDigest(spec)));
    return spec;
  });
  return { specs: resolved, warnings: [...warnings], notes: [...notes] };
}

/**
 * For a service that is created, or that is given an image. The platforms of its former image are dropped. Without
 * `sources`, the image stays as it is.
 */
export async function resolveImage(
  given: ServiceSpec,
  sources: ImageSources | undefined,
): Promise<{ spec: ServiceSpec; warnings: string[]; notes: string[] }> {
  const { Platforms, ...Placement } = given.TaskTemplate.Placement ?? {};
  const spec = Platforms ? { ...given, TaskTemplate: { ...given.TaskTemplate, Placement } } : given;
  if (!sources) return { spec, warnings: [], notes: [] };
  const { specs, ...messages } = await resolveStackImages([spec], [], 'always', sources);
  return { spec: specs[0]!, ...messages };
}

/** Whether `stored` is the tag `requested` with a digest, that of a registry or of an image that the cluster keeps. */
export function isPinnedFrom(stored: string, requested: string): boolean {
  const [name = '', digest] = stored.split('@');
  if (digest === undefined) return false;
  if (isClusterImage(stored) && isPlainName(requested))
    return clusterNameOf(stored) === clusterNameOf(requested);
  return fullImageName(name) === fullImageName(requested);
}

/** Whether an image of the cluster could stand for `image`. */
function isPlainName(image: string): boolean {
  return (
    !image.includes('@') && !isClusterImage(image) && !isImageId(image) && clusterNameOf(image) !== undefined
  );
}

/** `compose up` sets both for the images that it builds. */
function isSettled(spec: ServiceSpec): boolean {
  return isClusterImage(imageOf(spec)) && spec.TaskTemplate.Placement?.Platforms !== undefined;
}

/** Docker and older managers pass the request on to the engine, which a user may not be allowed to ask. */
function noneIfUnknown(error: unknown): ListedImage[] {
  if (
    (['not-found', 'not-supported', 'permission-denied'] as const).some((code) => isShoalError(error, code))
  )
    return [];
  throw error;
}

/** The image of the service's own stack comes first, then one without a stack, then the newest. */
function defaultImageOf(spec: ServiceSpec, listed: readonly ListedImage[]): ListedImage | undefined {
  const name = clusterNameOf(imageOf(spec));
  const rank = ({ Stack }: ListedImage) => (!Stack ? 1 : Stack === spec.Labels[stackLabel] ? 0 : 2);
  return listed
    .filter(({ IsDefault, Name }) => IsDefault && Name === name)
    .sort((a, b) => rank(a) - rank(b) || b.PushedAt.localeCompare(a.PushedAt))[0];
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

async function answerOf(image: string, lookUp: LookUp): Promise<Answer> {
  if (!reference.test(image) || isImageId(image)) return {};
  try {
    return { found: await lookUp(`/distribution/${image}/json`, image) };
  } catch (error) {
    // A simulated engine has no registry, and an image with a digest is the same on all nodes anyway.
    if (isShoalError(error, 'not-supported') || image.includes('@')) return {};
    // The manager refuses the deploy, and says why.
    if (isClusterImage(image)) return {};
    return { reason: messageOf(error).replace(/\s+/g, ' ').trim() };
  }
}

function pinned(spec: ServiceSpec, { Descriptor, Platforms }: Distribution): ServiceSpec {
  const image = imageOf(spec);
  const Image = image.includes('@') ? image : `${familiarName(image)}@${Descriptor.digest}`;
  return withImage(spec, Image, platformsOf(Platforms ?? []));
}

/** Without `platforms`, the placement stays as it is. */
export function withImage(spec: ServiceSpec, Image: string, platforms: readonly Platform[]): ServiceSpec {
  const { TaskTemplate } = spec;
  const Platforms = platforms.map(({ Architecture, OS }) => ({ Architecture, OS }));
  const placement = Platforms.length > 0 && { Placement: { ...TaskTemplate.Placement, Platforms } };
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
