/** Shortens names to the form that the cluster accepts. Pure. */
import { hashOf } from './host-directory.ts';

export const longestName = 63;

/** Converts a name to a valid DNS label, which the cluster requires. Compose allows dots and any length. */
export function clusterName(name: string, longest = longestName): string {
  const valid = name
    .replace(/[^\w-]/g, '-')
    .replace(/[_-]+$/, '')
    .replace(/^[_-]+/, '');
  if (valid.length <= longest && valid !== '') return valid;
  const hash = hashOf(name);
  return valid.slice(0, Math.max(0, longest - hash.length)) + hash;
}
