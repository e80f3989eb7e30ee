/** Decides which files the Debian package has. It includes its own Node, because Debian's Node is too old. */
import { createHash } from 'node:crypto';
import { gzipSync } from 'node:zlib';
import { type ArchivedFile, type Files, fileOf } from './archives.ts';
import { type Architecture, installedNode, type NodeBuild } from './node-build.ts';
import { type Release, releaseArchive } from './release.ts';

const home = 'usr/lib/shoal';
const documents = 'usr/share/doc/shoal';
const needrestartPath = 'etc/needrestart/conf.d/shoal.conf';
export const emptyFolders = ['etc/shoal'];

/** Where the release's files are installed unchanged. The first pattern that matches applies. */
const places: readonly (readonly [RegExp, string])[] = [
  [/^(dist\/|proto\/|package\.json$|deploy\/(run-daemon|shoald|host-socket\/switch\.sh)$)/, `${home}/$&`],
  [/^(docs\/|deploy\/(examples|monitoring)\/|[\w/-]+\.md$)/, `${documents}/$&`],
  [/^deploy\/(?=shoald\.(service|socket)$)/, 'usr/lib/systemd/system/'],
  [/^deploy\/host-socket\/(?=shoal-relay)/, 'usr/lib/systemd/system/'],
  [/^deploy\/needrestart\.conf$/, needrestartPath],
  [/^deploy\/firewalld\/(service|zone)\.xml$/, 'usr/lib/firewalld/$1s/shoal.xml'],
  [/^completion\/shoal\.bash$/, 'usr/share/bash-completion/completions/shoal'],
  [/^completion\/shoal\.zsh$/, 'usr/share/zsh/vendor-completions/_shoal'],
  [/^completion\/shoal\.fish$/, 'usr/share/fish/vendor_completions.d/shoal.fish'],
];

export function installedFiles(release: Release, node: NodeBuild): Files {
  const files = new Map<string, ArchivedFile>();
  for (const [path, file] of release.files) {
    const place = places.find(([pattern]) => pattern.test(path));
    if (place) files.set(path.replace(...place), file);
    else if (path.startsWith('man/'))
      files.set(`usr/share/man/man1/${path.slice(4)}.gz`, compressed(file.data));
  }
  for (const path of ['dist/cli/shoal.js', 'dist/cli/shoald.js']) {
    // The programs in /usr/bin run these files with the package's Node, not with a `node` in PATH.
    files.set(`${home}/${path}`, fileOf(release.text(path).replace(/^#!.*\n/, '')));
  }
  const dropIn = fileOf(release.text('deploy/host-socket/docker-drop-in.conf'));
  for (const unit of ['docker.socket', 'docker.service'])
    files.set(`usr/lib/systemd/system/${unit}.d/shoal-relay.conf`, dropIn);
  const licences = `${release.text('licences.txt')}\n\nThe package also contains Node.js, with this licence:\n\n${node.licence}`;
  return (
    files
      .set(`${home}/${installedNode.binary}`, fileOf(node.binary, true))
      .set(`${home}/${installedNode.licence}`, fileOf(node.licence))
      .set(`${home}/${releaseArchive}`, fileOf(release.archive))
      // Without `--`, Node.js reads the client's --env-file first, which empties a pipe.
      .set('usr/bin/shoal', program('exec "$SHOAL_NODE" -- /usr/lib/shoal/dist/cli/shoal.js "$@"'))
      .set('usr/bin/shoald', program('exec /usr/lib/shoal/deploy/shoald "$@"'))
      .set(`${documents}/copyright`, fileOf(copyright))
      .set(`${documents}/third-party-licences.txt.gz`, compressed(licences))
      .set(`${documents}/changelog.gz`, compressed(changelog(release)))
      .set('usr/share/lintian/overrides/shoal', fileOf(lintianOverrides))
  );
}

/** The files that tell dpkg about the package that installs `installed`. */
export function controlFiles(release: Release, architecture: Architecture, installed: Files): Files {
  const sums = [...installed.keys()]
    .sort()
    .map((path) => `${createHash('md5').update(installed.get(path)!.data).digest('hex')}  ${path}\n`);
  return new Map([
    ['control', fileOf(control(release, architecture, installed))],
    ['conffiles', fileOf(`/${needrestartPath}\n`)],
    ['md5sums', fileOf(sums.join(''))],
    ...['postinst', 'prerm', 'postrm'].map(
      (name) => [name, fileOf(release.text(`deploy/package/${name}`), true)] as const,
    ),
  ]);
}

function program(line: string): ArchivedFile {
  return fileOf(`#!/bin/sh\nSHOAL_NODE=/usr/lib/shoal/bin/node\nexport SHOAL_NODE\n${line}\n`, true);
}

function compressed(text: string | Uint8Array): ArchivedFile {
  return fileOf(gzipSync(text, { level: 9 }));
}

const maintainer = 'The Shoal project <shoal@project.invalid>';

const copyright = `Shoal
Copyright 2026 The Shoal project

Licensed under the Apache License, Version 2.0. On Debian systems its text is
in /usr/share/common-licenses/Apache-2.0.

The package contains Node.js and libraries from npm. Their copyright notices
and licences are in /usr/share/doc/shoal/third-party-licences.txt.gz.
`;

function changelog({ version, mtime }: Release): string {
  const date = mtime.toUTCString().replace('GMT', '+0000');
  return `shoal (${version}) unstable; urgency=medium

  * The changes are listed in /usr/share/doc/shoal/CHANGELOG.md.

 -- ${maintainer}  ${date}
`;
}

const lintianOverrides = `# This is the unchanged build of the Node.js project.
shoal: embedded-library * [usr/lib/shoal/bin/node]
shoal: unstripped-binary-or-object [usr/lib/shoal/bin/node]
shoal: hardening-no-pie [usr/lib/shoal/bin/node]
`;

/** HAProxy is only a suggested package, because installing it starts a process that a cluster without routes doesn't need. */
function control({ version }: Release, architecture: Architecture, installed: Files): string {
  const sizeKiB = [...installed.values()].reduce((sum, { data }) => sum + Math.ceil(data.length / 1024), 0);
  return `Package: shoal
Version: ${version}
Architecture: ${architecture}
Maintainer: ${maintainer}
Installed-Size: ${sizeKiB}
Section: admin
Priority: optional
Depends: libc6 (>= 2.28), libstdc++6, libatomic1, nftables, iptables, iproute2, conntrack, kmod
Recommends: docker.io | docker-ce, wireguard-tools, rsync, restic
Suggests: haproxy (>= 2.6), keepalived, drbd-utils, e2fsprogs, docker-compose-plugin | docker-compose-v2 | docker-compose (>= 2)
Description: Docker Swarm compatible cluster scheduler with fast failover
 Shoal runs compose files and services on a cluster of Docker hosts. It has
 the commands, flags and API of Docker Swarm mode, replaces the tasks of a
 lost host within seconds, and explains why a task is not running.
 .
 This package contains the daemon shoald and the command-line client shoal.
`;
}
