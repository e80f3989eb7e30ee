/** Interprets the engine's reason for a failed pull, and words it for users. Pure. */
import { dockerHub, fullImageName, registryOf } from '../../proto/images/references.ts';

/** What an engine knows of an image that it has. */
export interface PresentImage {
  readonly id: string;
  /** REPOSITORY@DIGEST. The containerd image store also lists them for an image that no registry has. */
  readonly digests: readonly string[];
  /** Whether it is known to come from `docker load`. */
  readonly isLoaded: boolean;
}

export interface PullFailure {
  readonly reference: string;
  readonly hasCredentials: boolean;
  /** The engine's message. */
  readonly reason: string;
}

/** Whether the registry has responded with HTTP 429. The engine passes that on only as text, which differs by image store. */
export function isRateLimit(reason: string): boolean {
  return /toomanyrequests|too many requests|HTTP 429|status(?: code)?:? 429/i.test(reason);
}

/** Whether an image was built or loaded on this node and names no registry, so that its pull is expected to fail. */
export function isOnlyLocal(
  image: PresentImage,
  { reference, hasCredentials, reason }: PullFailure,
): boolean {
  if (registryOf(reference) !== dockerHub) return false;
  const own = image.digests.filter((name) => repositoryOf(name) === repositoryOf(reference));
  if (image.isLoaded || own.length === 0) return true;
  // The containerd store, where an image's id is its digest, does not tell a built image from a pulled one.
  const mayBeBuilt = own.some((name) => name.endsWith(`@${image.id}`));
  return mayBeBuilt && !hasCredentials && /pull access denied|not found/.test(reason);
}

function repositoryOf(image: string): string {
  return fullImageName(image)
    .replace(/@.*/, '')
    .replace(/:[^/]*$/, '');
}

/** For a task that uses the image that its node has. */
export function fallbackWarning({ reference, reason }: PullFailure): string {
  const why = isRateLimit(reason) ? `${rateLimitOf(reference)}: ${reason}` : reason;
  return `using the node's copy of ${reference}, which may be outdated, because the pull failed: ${why}`;
}

/** For a task without an image. A name without a registry's host and a digest may be that of a local build. */
export function missingImageError({ reference, reason }: PullFailure): string {
  const mayBeLocal = registryOf(reference) === dockerHub && !reference.includes('@');
  const remedy = mayBeLocal
    ? `. If only your Docker has it, run \`shoal image push ${reference}\` and deploy again with shoal`
    : '';
  return `No such image: ${reference} (${reason})${remedy}`;
}

/** For a task without an image. `waitMs`: the time until the node sends the registry its next request. */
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
