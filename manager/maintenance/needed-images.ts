/** Which images services need, now or for a rollback. Pure. */
import { engineImageName } from '../../proto/images/cluster-images.ts';
import { fullImageName } from '../../proto/images/references.ts';

/**
 * A test of whether an engine's name for an image (its id, a name with a tag, or one with a digest) is meant by one of
 * `references`, the images as users wrote them into specs.
 */
export function imageMatcher(references: readonly string[]): (name: string) => boolean {
  const keys = new Set(references.map(engineImageName).flatMap(keysOf));
  // Engines accept the beginning of an id in place of a name.
  const idPrefixes = references.flatMap((one) => /^(?:sha256:)?([0-9a-f]+)$/.exec(one)?.[1] ?? []);
  return (name) =>
    keys.has(name) ||
    keysOf(name).some((key) => keys.has(key)) ||
    idPrefixes.some((prefix) => name.startsWith(`sha256:${prefix}`));
}

/** A digest stands for the same image in every repository. */
function keysOf(reference: string): string[] {
  const [name = '', digest] = reference.split('@');
  if (digest === undefined) return [fullImageName(name)];
  return /:[^/]+$/.test(name) ? [digest, fullImageName(name)] : [digest];
}
