/** Interprets the engine's reason for a failed pull, and turns it into a message for users. Pure. */
import { isClusterImage } from '../../proto/images/cluster-images.ts';
import { isAccessRefused } from '../../proto/images/logins.ts';
import { dockerHub, fullImageName, registryOf } from '../../proto/images/references.ts';
import { shoal } from '../../proto/syntax/recommended-commands.ts';

/** The engine's information about a local image. */
export interface PresentImage {
  readonly id: string;
  /** Names of the form REPOSITORY@DIGEST. The containerd image store lists them even for an image that no registry has. */
  readonly digests: readonly string[];
  /** Whether the image is known to come from `docker load`. */
  readonly isLoaded: boolean;
}

export interface PullFailure {
  readonly reference: string;
  readonly hasCredentials: boolean;
  /** The engine's message. */
  readonly reason: string;
}

/** Whether the registry responded with HTTP 429. The engine reports that only as text, which differs between image stores. */
export function isRateLimit(reason: string): boolean {
  return /toomanyrequests|too many requests|HTTP 429|status(?: code)?:? 429/i.test(reason);
}

/** Whether a pull is expected to fail, because the image was built or loaded on this node and its name has no registry. */
export function isOnlyLocal(
  image: PresentImage,
  { reference, hasCredentials, reason }: PullFailure,
): boolean {
  if (registryOf(reference) !== dockerHub) return false;
  const own = image.digests.filter((name) => repositoryOf(name) === repositoryOf(reference));
  if (image.isLoaded || own.length === 0) return true;
  // In the containerd store an image's id is its digest, and built images can't be distinguished from pulled images.
  const mayBeBuilt = own.some((name) => name.endsWith(`@${image.id}`));
  return mayBeBuilt && !hasCredentials && /pull access denied|not found/.test(reason);
}

function repositoryOf(image: string): string {
  return fullImageName(image)
    .replace(/@.*/, '')
    .replace(/:[^/]*$/, '');
}

/** Returns the warning for a task that uses the node's local image because the pull failed. */
export function fallbackWarning({ reference, reason }: PullFailure): string {
  const why = isRateLimit(reason) ? `${rateLimitOf(reference)}: ${reason}` : reason;
  return `using the node's copy of ${reference}, which may be outdated, because the pull failed: ${why}`;
}

/** Returns the error for a task whose image can't be pulled. A name without a registry host or digest may refer to a local build. */
export function missingImageError(failure: PullFailure): string {
  const remedy = remedyOf(failure);
  return `No such image: ${failure.reference} (${failure.reason})${remedy && `. ${remedy}`}`;
}

function remedyOf({ reference, reason, hasCredentials }: PullFailure): string {
  const renewal = `If the stored login has expired, run \`docker login\` and \`${shoal} service update --with-registry-auth SERVICE\``;
  const isLoginRefused = hasCredentials && isAccessRefused(reason);
  if (registryOf(reference) === dockerHub && !reference.includes('@')) {
    const push = `If the image exists only in your local Docker, run \`${shoal} image push ${reference}\` and deploy again with shoal`;
    return isLoginRefused ? `${renewal}. ${push}` : push;
  }
  if (isClusterImage(reference)) return '';
  if (reference.includes('@') && /manifest unknown|not found/.test(reason))
    return `The registry no longer has this digest: deploy the tag's current image, in a Compose project with \`${shoal} compose up --pull always\``;
  if (isLoginRefused) return renewal;
  return isAccessRefused(reason)
    ? 'If the image is private, repeat the command with --with-registry-auth'
    : '';
}

/** Returns the error for a task whose pull was rate-limited. `waitMs` is the time until the node's next request to the registry. */
export function rateLimitError({ reference, hasCredentials, reason }: PullFailure, waitMs: number): string {
  const remedy = hasCredentials
    ? 'Use an account with a higher limit'
    : 'Log in and use --with-registry-auth';
  const wait = `this node waits ${Math.ceil(waitMs / 1000)} s before it tries again`;
  return `${rateLimitOf(reference)}, so ${reference} can't be pulled; ${wait}. ${remedy}, or use a mirror (${reason})`;
}

function rateLimitOf(reference: string): string {
  const registry = registryOf(reference);
  return `${registry === dockerHub ? 'Docker Hub' : `registry ${registry}`} limits pulls (HTTP 429)`;
}
