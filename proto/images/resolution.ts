/**
 * Resolves image tags to digests, for the command line client and the dashboard. In: service specs, and functions that query a
 * manager about images. Out: specs with a digest and its platforms, and a warning for each image that could not be resolved. An
 * image that was pushed to the cluster takes precedence over a registry's image.
 */
import type { ListedImage } from '../api/images.ts';
import { type PinnedImage, type Platform, type ServiceSpec, stackLabel } from '../objects/objects.ts';
import { isShoalError, messageOf } from '../runtime/errors.ts';
import { clusterNameOf, isClusterImage } from './cluster-images.ts';
import { familiarName, fullImageName, isImageId } from './references.ts';

/** Docker's label that holds the image name as written in the stack's file. */
export const stackImageLabel = 'com.docker.stack.image';

/** Engines have no timeout for a registry that accepts a request and never answers. */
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
  /** One note for each image name that was resolved to an image stored in the cluster. */
  readonly notes: string[];
}

/**
 * Works like `docker stack deploy --resolve-image`. `deployed` has the cluster's current specs. A manager keeps a service's
 * deployed digest when the new spec has the same image name and no digest.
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
  // An image that was in no registry at the last deploy may have been pushed since then.
  const open = specs.filter(
    (spec) => isPlainName(imageOf(spec)) && (isWanted(spec) || (when === 'changed' && !keepsDigest(spec))),
  );
  const listed = open.length > 0 ? await listImages() : [];
  const pushedOf = (spec: ServiceSpec) => (open.includes(spec) ? defaultImageOf(spec, listed) : undefined);
  const asked = specs.filter((spec) => isWanted(spec) && !pushedOf(spec) && !isSettled(spec));
  const answers = await lookUpAll(asked.map(imageOf), lookUp);
  const [warnings, notes] = [new Set<string>(), new Set<string>()];
  const resolved = specs.map((spec) => {
    const pushed = pushedOf(spec);
    if (pushed) {
      notes.add(
        `${familiarName(imageOf(spec))} is the image that was pushed to the cluster (${pushed.Digest.slice(7, 19)}); no registry is queried.`,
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
 * Resolves the image of a new service, or of a service that gets a new image. The former image's platforms are dropped. Without
 * `sources`, the image stays unresolved.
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

/** Whether `stored` is the same tag as `requested`, pinned to a digest. The digest may be from a registry or from a cluster image. */
export function isPinnedFrom(stored: string, requested: string): boolean {
  const [name = '', digest] = stored.split('@');
  if (digest === undefined) return false;
  if (isClusterImage(stored) && isPlainName(requested))
    return clusterNameOf(stored) === clusterNameOf(requested);
  return fullImageName(name) === fullImageName(requested);
}

/** Whether the name `image` could resolve to an image stored in the cluster. */
function isPlainName(image: string): boolean {
  return (
    !image.includes('@') && !isClusterImage(image) && !isImageId(image) && clusterNameOf(image) !== undefined
  );
}

/** Whether the spec already has a cluster image and its platforms. `compose up` sets both for the images that it builds. */
function isSettled(spec: ServiceSpec): boolean {
  return isClusterImage(imageOf(spec)) && spec.TaskTemplate.Placement?.Platforms !== undefined;
}

type ImageChoice = Pick<ListedImage, 'Name' | 'IsDefault' | 'PushedAt'> & {
  readonly Stack?: string | undefined;
};

/** Chooses a cluster image for the spec. It prefers the service's own stack, then images without a stack, then the newest. */
export function defaultImageOf<Listed extends ImageChoice>(
  spec: ServiceSpec,
  listed: readonly Listed[],
): Listed | undefined {
  const name = clusterNameOf(imageOf(spec));
  const rank = ({ Stack }: Listed) => (!Stack ? 1 : Stack === spec.Labels[stackLabel] ? 0 : 2);
  return listed
    .filter(({ IsDefault, Name }) => IsDefault && Name === name)
    .sort((a, b) => rank(a) - rank(b) || b.PushedAt.localeCompare(a.PushedAt))[0];
}

/** Removes the digest from an image reference that also has a tag. */
export function withoutDigest(image: string): string {
  return /^([^@]+:[\w.-]+)@/.exec(image)?.[1] ?? image;
}

export function imageOf(spec: ServiceSpec): string {
  return spec.TaskTemplate.ContainerSpec.Image;
}

export function pinnedImageOf(spec: ServiceSpec): PinnedImage {
  return { Image: imageOf(spec), Platforms: spec.TaskTemplate.Placement?.Platforms ?? [] };
}

/** The result of a look-up. If neither field is set, no look-up was needed and there is no warning. */
interface Answer {
  readonly found?: Distribution;
  readonly reason?: string;
}

/** Looks up each image only once, so that services with the same tag get the same digest. */
async function lookUpAll(images: readonly string[], lookUp: LookUp): Promise<Map<string, Answer>> {
  const asked = new Map<string, Promise<Answer>>();
  const answers = images.map(async (image) => {
    const name = fullImageName(image);
    if (!asked.has(name)) asked.set(name, answerOf(image, lookUp));
    return [image, await asked.get(name)!] as const;
  });
  return new Map(await Promise.all(answers));
}

/** Only valid references are looked up. The manager refuses other text, which must not become part of a URL path. */
const reference = /^\w[\w.:@-]*(\/\w[\w.:@-]*)*$/;

export async function answerOf(image: string, lookUp: LookUp): Promise<Answer> {
  if (!reference.test(image) || isImageId(image)) return {};
  try {
    return { found: await lookUp(`/distribution/${image}/json`, image) };
  } catch (error) {
    // A simulated engine has no registry, and an image with a digest is the same on all nodes anyway.
    if (isShoalError(error, 'not-supported') || image.includes('@')) return {};
    // No warning is needed, because the manager will refuse the deploy and give the reason.
    if (isClusterImage(image)) return {};
    return { reason: messageOf(error).replace(/\s+/g, ' ').trim() };
  }
}

function pinned(spec: ServiceSpec, { Descriptor, Platforms }: Distribution): ServiceSpec {
  const image = imageOf(spec);
  const Image = image.includes('@') ? image : `${familiarName(image)}@${Descriptor.digest}`;
  return withImage(spec, Image, platformsOf(Platforms ?? []));
}

/** Returns the spec with a new image. If `platforms` is empty, the placement is unchanged. */
export function withImage(spec: ServiceSpec, Image: string, platforms: readonly Platform[]): ServiceSpec {
  const { TaskTemplate } = spec;
  const Platforms = platforms.map(({ Architecture, OS }) => ({ Architecture, OS }));
  const placement = Platforms.length > 0 && { Placement: { ...TaskTemplate.Placement, Platforms } };
  const ContainerSpec = { ...TaskTemplate.ContainerSpec, Image };
  return { ...spec, TaskTemplate: { ...TaskTemplate, ContainerSpec, ...placement } };
}

/**
 * Attestations are listed with the platform `unknown` and are skipped. As in Docker, `arm` matches every architecture, because
 * nodes have several names for it.
 */
export function platformsOf(listed: NonNullable<Distribution['Platforms']>): Platform[] {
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
    ? 'Services that use it keep the digest that they already have, so a newer image with this tag is not deployed.'
    : 'Each node will access it independently, possibly leading to different nodes running different versions of the image.';
  const needsLogin = /unauthorized|denied|authentication|authorization|credentials/i.test(reason);
  const remedy = needsLogin
    ? ' If the image is private, run "docker login" and use --with-registry-auth.'
    : '';
  return `image ${image} could not be accessed on a registry to record its digest (${reason}). ${consequence}${remedy}`;
}
