/** Reads the pages that say where Shoal differs from Docker Compose. The manual has the main differences, and the README has the rare ones. */
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { repositoryRoot } from '../lab.ts';

export function documentedDifferences(): string {
  return ['docs/compose.md', 'cli/compose/README.md']
    .map((page) => readFileSync(join(repositoryRoot, page), 'utf8'))
    .join('\n');
}
