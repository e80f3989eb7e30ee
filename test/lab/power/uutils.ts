/** Puts uutils, the coreutils of Ubuntu 26.04, first into the PATH of a host with its own kernel. That includes a shoald that already runs. */
import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { type LabHost, repositoryRoot } from '../lab.ts';

const packages = join(repositoryRoot, 'deploy/engine/uutils');
const libraries = `${packages}/usr/lib/x86_64-linux-gnu`;
/** guest.sh puts this directory first into the PATH. */
const first = '/opt/first';
/** Debian testing's build needs that release's libraries. */
const launcher = `#!/bin/sh
exec ${libraries}/ld-linux-x86-64.so.2 --library-path ${libraries} ${packages}/usr/bin/coreutils "\${0##*/}" "$@"`;

export function unpackUutils(): Promise<unknown> {
  const script = join(repositoryRoot, 'deploy/debian-packages.sh');
  return promisify(execFile)(script, [packages, 'forky', 'rust-coreutils', 'libc6', 'libsystemd0']);
}

export function installUutils(host: LabHost): Promise<unknown> {
  const script = `mkdir /opt/uutils; cd /opt/uutils; echo "$1" >.launcher; chmod +x .launcher
    ls ${packages}/usr/lib/cargo/bin/coreutils | perl -lne 'symlink ".launcher", $_'
    ln -s uutils ${first}; sync`;
  return host.exec('sh', '-ec', script, 'sh', launcher);
}

export function removeUutils(host: LabHost): Promise<unknown> {
  return host.exec('sh', '-ec', `rm ${first}; sync`);
}
