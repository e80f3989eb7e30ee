/** The last build step. It bundles the dashboard's page and the main programs, so that they don't load modules one by one, and copies the shell programs. */
import { copyFileSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { bundle, bundleFolder, bundlePage, mainBundles, shellPrograms } from './package/bundling.ts';

const root = join(dirname(fileURLToPath(import.meta.url)), '..', '..');
rmSync(join(root, bundleFolder), { recursive: true, force: true });
for (const path of shellPrograms) copyFileSync(join(root, path), join(root, 'dist', path));
await Promise.all(mainBundles.map((one) => bundle({ root, target: root, minify: false, ...one })));
await bundlePage(root, root);
