/** The version of this package, and the versions of the Docker Engine API that it serves. */
import { createRequire } from 'node:module';

let version: string | undefined;

export function packageVersion(): string {
  version ??= readVersion();
  return version;
}

/** From package.json, whose path differs between the source tree and dist/. */
function readVersion(): string {
  const require = createRequire(import.meta.url);
  for (const path of ['../../package.json', '../../../package.json']) {
    try {
      return (require(path) as { version: string }).version;
    } catch {
      // This file is one directory deeper when it is compiled.
    }
  }
  return 'unknown';
}

/** Minor versions of API 1.x that are served. */
export const minimumMinor = 24;
export const maximumMinor = 52;
