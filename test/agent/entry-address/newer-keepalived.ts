/** The keepalived of Debian 13, which deploy/setup.sh unpacks. */
import { existsSync } from 'node:fs';
import { machine } from 'node:os';
import { join } from 'node:path';
import { repositoryRoot } from '../../lab/lab.ts';

const root = join(repositoryRoot, 'deploy/engine/keepalived');
const libraries = join(root, 'usr/lib', `${machine()}-linux-gnu`);

export const canRunNewerKeepalived = process.getuid?.() === 0 && existsSync(join(root, 'complete'));

/**
 * Returns shell commands that create the program `folder`/launcher. The loader's link gives the processes the name keepalived.
 * keepalived reads its build options from /etc/keepalived, so it gets that folder in a mount namespace of its own.
 */
export function launcherCommands(folder: string): string {
  const mount = `mount --bind ${root}/etc/keepalived /etc/keepalived`;
  const command = `${folder}/keepalived --library-path ${libraries} ${root}/usr/sbin/keepalived`;
  return `ln -s ${libraries}/ld-linux-*.so.? ${folder}/keepalived
cat >${folder}/launcher <<'END'
#!/bin/sh
exec unshare --mount sh -ec '${mount}; exec "$@"' sh ${command} "$@"
END
chmod +x ${folder}/launcher`;
}
