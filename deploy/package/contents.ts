/**
 * Turns a built git clone into the folder that all packages install: the bundled programs, their data files, manual pages and
 * shell completion. The folder also gets an archive of itself, from which clients make the Debian package.
 */
import {
  chmodSync,
  copyFileSync,
  cpSync,
  globSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { dirname, join, relative } from 'node:path';
import { makeProgram as makeClient } from '../../cli/commands/commands.ts';
import { scripts, shells } from '../../cli/completion/shell-scripts.ts';
import { makeProgram as makeDaemon } from '../../cli/daemon/daemon-flags.ts';
import { fileOf, packFiles } from '../../cli/setup/package/archives.ts';
import { releaseArchive } from '../../cli/setup/package/release.ts';
import { bundle, bundlePage, mainBundles, shellPrograms } from './bundling.ts';
import { collectLicences } from './licences.ts';
import { manualPages } from './manual.ts';

/** The programs and worker threads that are started by file path, in addition to the two main programs. */
const startedByPath = [
  'dist/agent/engine/docker/forward-program.js',
  'dist/agent/network/probe/probe-program.js',
  'dist/agent/volumes/transfer/digest-program.js',
  'dist/cli/shoal-hold.js',
  'dist/cli/shoal-names.js',
  'dist/cli/shoal-pause.js',
  'dist/cli/shoal-relay.js',
  'dist/manager/raft/log/sealed-file-reader.js',
  'dist/manager/raft/log/sealed-file-writer.js',
  'dist/manager/raft/snapshot/snapshot-sender.js',
];
const copied = [
  'ARCHITECTURE.md',
  'CHANGELOG.md',
  'CONTRIBUTING.md',
  'LICENSE',
  'README.md',
  'SECURITY.md',
  'deploy/firewalld/service.xml',
  'deploy/firewalld/zone.xml',
  'deploy/host-socket/docker-drop-in.conf',
  'deploy/host-socket/shoal-relay-repair.service',
  'deploy/host-socket/shoal-relay.service',
  'deploy/host-socket/shoal-relay.socket',
  'deploy/host-socket/switch.sh',
  'deploy/needrestart.conf',
  'deploy/node/package-lock.json',
  'deploy/package/postinst',
  'deploy/package/postrm',
  'deploy/package/prerm',
  'deploy/run-daemon',
  'deploy/shoald',
  'deploy/shoald.service',
  'deploy/shoald.socket',
  'dist/cli/bundled-program.js',
  'dist/cli/shoal.js',
  'dist/cli/shoald.js',
  ...shellPrograms.map((path) => `dist/${path}`),
];
const executable = new Set([
  'deploy/host-socket/switch.sh',
  'deploy/run-daemon',
  'deploy/shoald',
  'dist/cli/shoal.js',
  'dist/cli/shoald.js',
]);

interface Manifest {
  readonly name: string;
  readonly version: string;
  readonly description: string;
  readonly license: string;
  readonly repository?: unknown;
  readonly engines: Record<string, string>;
  readonly bin: Record<string, string>;
}

/** Fills `target` from the clone at `root`. */
export async function writeContents(root: string, target: string): Promise<void> {
  rmSync(target, { recursive: true, force: true });
  const protocols = readdirSync(join(root, 'proto')).filter((name) => name.endsWith('.proto'));
  // The manual links to these pages for formats and rare cases.
  const featurePages = globSync('{agent,cli,manager}/**/README.md', { cwd: root });
  for (const path of [...copied, ...featurePages, ...protocols.map((name) => join('proto', name))]) {
    mkdirSync(dirname(join(target, path)), { recursive: true });
    copyFileSync(join(root, path), join(target, path));
    chmodSync(join(target, path), executable.has(path) ? 0o755 : 0o644);
  }
  for (const folder of ['docs', 'deploy/examples', 'deploy/monitoring']) {
    cpSync(join(root, folder), join(target, folder), { recursive: true });
  }
  const modules = new Set(Object.keys((await bundlePage(root, target)).inputs));
  const bundles = [
    ...mainBundles,
    ...startedByPath.map((program) => ({ programs: [program], folder: dirname(program), splitting: false })),
  ];
  for (const one of bundles) {
    const { inputs } = await bundle({ root, target, minify: true, ...one });
    for (const path of Object.keys(inputs)) modules.add(path);
  }
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(target, path)), { recursive: true });
    writeFileSync(join(target, path), text);
  };
  const all = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as Manifest;
  const { name, version, description, license, repository, engines, bin } = all;
  const manifest = { name, version, description, license, repository, engines, bin };
  const pages = [makeClient(), makeDaemon()].flatMap((program) => manualPages(program, version));
  const man = pages.map(({ file }) => join('man', file));
  write('package.json', `${JSON.stringify({ ...manifest, type: 'module', man }, undefined, 2)}\n`);
  write('licences.txt', collectLicences(root, [...modules]));
  for (const { file, text } of pages) write(join('man', file), text);
  for (const shell of shells) write(join('completion', `shoal.${shell}`), scripts[shell]);
  const { mtime } = statSync(join(root, 'CHANGELOG.md'));
  writeFileSync(join(target, releaseArchive), await archiveOf(target, mtime));
}

function archiveOf(folder: string, mtime: Date): Promise<Uint8Array> {
  const files = readdirSync(folder, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name))
    .map(
      (path) =>
        [relative(folder, path), fileOf(readFileSync(path), (statSync(path).mode & 0o100) !== 0)] as const,
    );
  return packFiles(new Map(files), mtime);
}
