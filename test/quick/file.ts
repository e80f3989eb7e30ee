/**
 * `npm run test:file` runs this after the build. It runs the test files named by their source paths, and passes other arguments
 * to Mocha.
 */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { relative, resolve } from 'node:path';
import { isQuick } from './selection.ts';

function refuse(reason: string): never {
  console.error(`${reason}\nusage: npm run test:file -- test/PATH.test.ts… [--grep TITLE]`);
  process.exit(2);
}

function nameOf(source: string): string {
  // npm starts scripts in the project's root, and INIT_CWD is the user's directory.
  const path = relative('test', resolve(process.env.INIT_CWD ?? '.', source));
  if (!existsSync(`test/${path}`)) refuse(`${source} does not exist`);
  return path.replace(/\.test\.ts$/, '');
}

const isSource = (word: string) => word.endsWith('.test.ts');
const words = process.argv.slice(2);
const names = words.filter(isSource).map(nameOf);
if (names.length === 0) refuse('no test file was given');

if (!names.every(isQuick)) {
  const { status } = spawnSync('bash', ['deploy/setup.sh', 'programs'], { stdio: 'inherit' });
  if (status !== 0) process.exit(1);
}
const flags = [
  '--exit',
  '--timeout=300000',
  '--enable-source-maps',
  ...words.filter((word) => !isSource(word)),
];
const files = names.map((name) => `dist/test/${name}.test.js`);
process.exit(spawnSync('node_modules/.bin/mocha', [...files, ...flags], { stdio: 'inherit' }).status ?? 1);
