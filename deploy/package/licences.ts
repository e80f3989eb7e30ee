/** The licences of the libraries that are bundled into the programs. */
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

interface Manifest {
  readonly name: string;
  readonly version: string;
  readonly license?: string;
  readonly author?: string | { readonly name: string };
}

/** Returns the text of all licences. `modules` has the paths of the bundled modules, relative to `root`. */
export function collectLicences(root: string, modules: readonly string[]): string {
  const folders = modules.flatMap((path) => path.match(/^.*node_modules\/(?:@[^/]+\/)?[^/]+/)?.[0] ?? []);
  const parts = [...new Set(folders)].sort().map((folder) => licenceOf(join(root, folder)));
  return `Shoal contains these libraries.\n\n${parts.join(`\n${'-'.repeat(78)}\n\n`)}`;
}

function licenceOf(folder: string): string {
  const manifest = JSON.parse(readFileSync(join(folder, 'package.json'), 'utf8')) as Manifest;
  const { name, version, license = 'unknown', author } = manifest;
  const files = readdirSync(folder).filter((file) => /^(licen[cs]e|copying|notice)/i.test(file));
  const texts = files
    .filter((file) => existsSync(join(folder, file)))
    .map((file) => readFileSync(join(folder, file), 'utf8').trim());
  const by = typeof author === 'object' ? author.name : author;
  const head = `${name} ${version} (${license})${by ? `, ${by}` : ''}`;
  return `${[head, ...texts].join('\n\n')}\n`;
}
