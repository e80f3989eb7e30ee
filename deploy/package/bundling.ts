/** Bundles programs with esbuild: Node loads a few large files in half the time of a thousand small ones. */
import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { basename, join, relative } from 'node:path';
import { build, type Metafile, type Plugin } from 'esbuild';
import { dailyCommands } from '../../cli/bundled-program.ts';

/** The folder in which cli/bundled-program.ts looks for bundles. */
export const bundleFolder = 'dist/cli/bundle';
/** The programs that users start. */
export const mainBundles = [
  {
    programs: ['shoal', 'connect', 'shoald'].map((name) => `dist/cli/${name}-program.js`),
    folder: bundleFolder,
    splitting: true,
  },
  {
    programs: dailyCommands.map((name) => `dist/cli/daily/${name}.js`),
    folder: `${bundleFolder}/daily`,
    splitting: false,
  },
];
/** The shell and Perl programs that modules read from their own folder in `dist`. */
export const shellPrograms = [
  'agent/network/intruders/ask-holders.pl',
  'agent/routes/limit-unsent.pl',
  'agent/volumes/mirrors/drbd.sh',
  'agent/volumes/mirrors/engine-mount.sh',
  'agent/volumes/mirrors/flusher.sh',
  'agent/volumes/transfer/without-links.sh',
  'cli/daemon/audit/local-client.pl',
  'cli/daemon/service/watchdog.pl',
  ...[
    'detached.sh',
    'facts.sh',
    'grant.sh',
    'install.sh',
    'listen.pl',
    'probe.pl',
    'takeover.sh',
    'upload.sh',
  ].map((file) => `cli/setup/programs/${file}`),
];

export interface BundleOptions {
  /** The folder whose `dist` has the compiled modules. The bundles are written to `target` in the same layout. */
  readonly root: string;
  readonly target: string;
  /** The compiled entry points, relative to `root`. */
  readonly programs: readonly string[];
  /** The folder for the bundles, relative to `root`. */
  readonly folder: string;
  /** Whether to put rarely needed modules into separate files that are loaded on demand. */
  readonly splitting: boolean;
  /** Whether to leave out white space, which makes stack traces hard to read. */
  readonly minify: boolean;
}

/** Writes the bundles; returns which modules they contain. */
export async function bundle({
  root,
  target,
  programs,
  folder,
  splitting,
  minify,
}: BundleOptions): Promise<Metafile> {
  const { metafile, outputFiles } = await build({
    absWorkingDir: root,
    entryPoints: programs.map((program) => join(root, program)),
    outdir: join(target, folder),
    bundle: true,
    splitting,
    platform: 'node',
    format: 'esm',
    target: 'node26',
    minifyWhitespace: minify,
    minifySyntax: minify,
    legalComments: 'none',
    // Native modules are left out, because the libraries also work without them.
    external: ['*.node'],
    plugins: [lazyModules, originalPlaces(join(root, folder))],
    banner: { js: placeFunctions },
    metafile: true,
    write: false,
    logLevel: 'warning',
  });
  await mkdir(join(target, folder), { recursive: true });
  for (const { path, text } of outputFiles) {
    await writeFile(path, asAscii(text), { mode: text.startsWith('#!') ? 0o755 : 0o644 });
  }
  return metafile;
}

/** The modules that the dashboard's page imports on demand. */
const loadedLater = ['parts/chart.ts', 'actions/compose-compiler.ts', 'actions/terminal-session.ts'];

/** Bundles these modules separately. Code splitting would create shared files, which cost an extra round trip on the first load. */
const separateBundles: Plugin = {
  name: 'separate-bundles',
  setup({ onResolve }) {
    onResolve({ filter: /\.ts$/ }, ({ kind, path }) => {
      const isSeparate =
        kind === 'dynamic-import' && loadedLater.some((one) => basename(one) === basename(path));
      return isSeparate ? { path: `./${basename(path, '.ts')}.js`, external: true } : undefined;
    });
  },
};

/** Leaves the table of service options out of bundles that don't use it. esbuild can't tell that building the table has no side effects. */
const unusedOptions: Plugin = {
  name: 'unused-options',
  setup({ onResolve }) {
    onResolve({ filter: /\/service-options\.ts$/ }, ({ path, resolveDir }) => ({
      path: join(resolveDir, path),
      sideEffects: false,
    }));
  },
};

/** Bundles the dashboard's page for browsers. */
export async function bundlePage(root: string, target: string): Promise<Metafile> {
  const source = (name: string) => join(root, 'cli/dashboard/page', name);
  const { metafile } = await build({
    absWorkingDir: root,
    entryPoints: ['index.html', 'icon.svg', 'page.tsx', 'page.css', ...loadedLater].map(source),
    entryNames: '[name]',
    outdir: join(target, bundleFolder, 'page'),
    loader: { '.html': 'copy', '.svg': 'copy' },
    bundle: true,
    plugins: [separateBundles, unusedOptions],
    alias: { 'node:path': 'path-browserify' },
    format: 'esm',
    target: 'es2024',
    minify: true,
    legalComments: 'none',
    metafile: true,
    logLevel: 'warning',
  });
  return metafile;
}

/**
 * V8 keeps a program's source in memory, and uses two bytes for every character if any character needs two. esbuild escapes such
 * characters in strings, but not in comments and regular expressions.
 */
function asAscii(code: string): string {
  return code.replace(/[\u0080-\uffff]/g, (one) => `\\u${one.charCodeAt(0).toString(16).padStart(4, '0')}`);
}

/** Node's modules whose import takes milliseconds. */
const slowModules =
  /^(?:node:)?(child_process|crypto|dns\/promises|fs(\/promises)?|http2?|https|net|readline(\/promises)?|tls|util|v8|vm|zlib)$/;

/** Loads these modules when an export is first used. An import would load them at the start, and evaluate all their exports. */
const lazyModules: Plugin = {
  name: 'lazy-modules',
  setup({ onResolve, onLoad }) {
    onResolve({ filter: slowModules }, ({ kind, path }) =>
      kind === 'import-statement' ? { path: path.replace('node:', ''), namespace: 'lazy' } : undefined,
    );
    // esbuild copies a module's own properties for each importer, so the exports are inherited.
    onLoad({ filter: /./, namespace: 'lazy' }, ({ path }) => ({
      contents: `let loaded;
        const get = (_, name) => (loaded ??= require('node:${path}'))[name];
        module.exports = Object.create(new Proxy({}, { get }));`,
    }));
  },
};

/** Preserves each module's original path, because modules use it to find nearby files (threads, .proto files, package.json). */
function originalPlaces(folder: string): Plugin {
  return {
    name: 'original-places',
    setup({ onLoad }) {
      onLoad({ filter: /\.[cm]?js$/ }, async ({ path }) => {
        const place = JSON.stringify(relative(folder, path));
        const text = await readFile(path, 'utf8');
        const contents = text
          .replace(/\bimport\.meta\.url\b/g, () => `$placeOf(${place})`)
          .replace(/\b__dirname\b/g, () => `$folderOf(${place})`);
        return { contents, loader: 'js' };
      });
    },
  };
}

/** The names begin with $, so that they can't collide with a module's own names. */
const placeFunctions = `import { createRequire as $createRequire } from 'node:module';
import { dirname as $dirname } from 'node:path';
import { fileURLToPath as $pathOf } from 'node:url';
const require = $createRequire(import.meta.url);
const $placeOf = (path) => new URL(path, import.meta.url).href;
const $folderOf = (path) => $dirname($pathOf($placeOf(path)));`;
