/** Finds the images that services need, now or for a rollback. Pure. */
import { engineImageName } from '../../proto/images/cluster-images.ts';
import { fullImageName } from '../../proto/images/references.ts';

/**
 * Returns a predicate that tests whether an engine's image name matches any of `references`. The name may be an id, or have a tag or a digest.
 * `references` are the images as users wrote them in specs.
 */
export function imageMatcher(references: readonly string[]): (name: string) => boolean {
  const keys = new Set(references.map(engineImageName).flatMap(keysOf));
  // Engines accept an id prefix in place of a name.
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
