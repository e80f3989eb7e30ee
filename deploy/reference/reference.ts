/** `npm run docs` generates the pages in docs/reference from the declarations of commands, labels, limits, metrics and API paths. */
import { writeFileSync } from 'node:fs';
import { pages } from './pages.ts';

for (const [path, make] of Object.entries(pages)) writeFileSync(path, make());
