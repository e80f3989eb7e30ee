/** The version of this package, and the versions of the Docker Engine API that it serves. */
import { createRequire } from 'node:module';

let version: string | undefined;

export function packageVersion(): string {
  version ??= readVersion();
  return version;
}

/** Reads the version from package.json, whose relative path differs between the source tree and dist/. */
function readVersion(): string {
  const require = createRequire(import.meta.url);
  for (const path of ['../../package.json', '../../../package.json']) {
    try {
      return (require(path) as { version: string }).version;
    } catch {
      // Try the next path: the compiled file is one directory deeper than the source.
    }
  }
  return 'unknown';
}

/** The range of minor versions of API 1.x that Shoal serves. */
export const minimumMinor = 24;
export const maximumMinor = 55;
