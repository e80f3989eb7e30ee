/**
 * Reads the label that says which of a service's host paths belong to another service of its stack. Services that share a path
 * then share its record, and so its node. The managers set the label at a deploy (manager/stack/data-rules.ts). Pure.
 */
import { type ServiceSpec, stackLabel } from '../objects/objects.ts';
import { isWithin } from '../syntax/host-directory.ts';

/** The label doesn't begin with `shoal.`, because managers of the previous release would refuse to update its service. */
export const sharedPathsLabel = 'io.shoal.shared-paths';

/** A host path, and the service after which its record is named. */
export interface OwnedPath {
  readonly service: string;
  readonly path: string;
}

/** Returns the path of another service that is `path` or contains it. Users can set any label, so only the own stack counts. */
export function sharedPathOf({ Labels }: ServiceSpec, path: string): OwnedPath | undefined {
  const [text, stack] = [Labels[sharedPathsLabel], Labels[stackLabel]];
  if (!text || !stack) return undefined;
  try {
    const { service, path: outer } = JSON.parse(text)[path] ?? {};
    if (typeof service !== 'string' || typeof outer !== 'string') return undefined;
    return service.startsWith(`${stack}_`) && isWithin(outer, path) ? { service, path: outer } : undefined;
  } catch {
    return undefined;
  }
}
