import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { repositoryRoot } from '../../lab/lab.ts';

/** Returns a file that the code of `release` wrote. The host had the name former-name. */
export function released(release: string, name: string): string {
  return readFileSync(join(repositoryRoot, 'test/agent/migrations', release, name), 'utf8');
}
