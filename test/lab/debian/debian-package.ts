/** Builds the Debian package outside of dist/packages, which another test may be using at the same time. */
import { makeOwnPackage } from '../../../cli/setup/package/debian-package.ts';

/** Writes the package for this machine's architecture into `folder`, and returns its path. */
export function buildDebianPackage(folder: string): Promise<string> {
  return makeOwnPackage(process.arch === 'arm64' ? 'arm64' : 'amd64', folder);
}
