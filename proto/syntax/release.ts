/** Orders the version numbers of releases. Pure. */

/** Compares the numbers in two versions. The result is negative if `a` is older. */
export function compareVersions(a: string, b: string): number {
  return a.localeCompare(b, 'en', { numeric: true });
}
