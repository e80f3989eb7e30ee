/** A fake ssh that counts its logins, shares none, and runs the relay on this machine. */
import { readFileSync, writeFileSync } from 'node:fs';
import { delimiter, join } from 'node:path';
import { fileURLToPath } from 'node:url';

/** The only host that the fake ssh can reach. */
export const standInHost = 'ssh://root@h1:2222';

const shoal = fileURLToPath(new URL('../../../cli/shoal.js', import.meta.url));

export class StandInSsh {
  /** A value for PATH that finds the fake ssh. */
  readonly path: string;
  readonly #log: string;

  /** `relay` contains the arguments with which Node runs the program on the remote side. */
  constructor(folder: string, socket: string, relay = `"${shoal}" __connect`) {
    this.path = `${folder}${delimiter}${process.env.PATH}`;
    this.#log = join(folder, 'logins');
    writeFileSync(this.#log, '');
    const script = `#!/bin/sh
[ "$1" != -G ] || exit 255
echo >>${this.#log}
case "$*" in *" -p 2222 -T -- root@h1 "*) ;; *) echo "ssh: no route to host" >&2; exit 255 ;; esac
SHOAL_HOST=unix://${socket} exec "${process.execPath}" ${relay}
`;
    writeFileSync(join(folder, 'ssh'), script, { mode: 0o755 });
  }

  get logins(): number {
    return readFileSync(this.#log).length;
  }
}
