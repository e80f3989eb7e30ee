/** OpenSSH's server on a loopback port. Each connection has a mount namespace with the server's own users, so this machine's stay unchanged. */
import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { chmodSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { type AddressInfo, createServer, type Socket } from 'node:net';
import { machine, tmpdir } from 'node:os';
import { join } from 'node:path';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { sshServerPackages } from '../images/real-images.ts';
import { repositoryRoot } from '../lab.ts';

/** The group that may open the daemon's socket. */
export const socketGroup = 64_001;

export class SshServer {
  /** The home directory of the user `admin`, and of the client. */
  readonly home = mkdtempSync(join(tmpdir(), 'shoal-ssh-'));
  logins = 0;
  readonly #server = createServer();
  readonly #sessions = new Map<Socket, ChildProcess>();
  #hasPower = true;

  /** `socket` is the daemon's. It appears at the default path. */
  static async start(socket: string): Promise<SshServer> {
    const [server, packages] = [new SshServer(), await sshServerPackages()];
    const { home } = server;
    chmodSync(home, 0o755);
    for (const key of ['host-key', 'key']) server.newKey(key);
    // The user can't enter the directories in which Node, the repository and the home directory may be.
    writeFiles(home, {
      'bin/shoal': '#!/bin/sh\nexec /run/node /run/repository/dist/cli/shoal.js "$@"\n',
      'client/ssh': `#!/bin/sh\nexec /usr/bin/ssh -F ${home}/config "$@"\n`,
      sshd_config: `HostKey ${home}/host-key\nAuthorizedKeysFile key.pub\nStrictModes no\n`,
      serve: `#!/bin/sh -e
        mount -t tmpfs -o mode=755 none /run
        mkdir -m 755 /run/sshd /run/shoal /run/home /run/repository /run/repository/dist /run/repository/node_modules
        touch /run/node /run/shoal/shoal.sock
        mount --bind ${process.execPath} /run/node
        cp ${repositoryRoot}/package.json /run/repository
        for folder in dist node_modules; do mount --bind ${repositoryRoot}/$folder /run/repository/$folder; done
        mount --bind ${home} /run/home
        mount --bind ${socket} /run/shoal/shoal.sock
        mount --bind ${home}/bin /usr/local/bin
        mount --bind ${home}/passwd /etc/passwd
        mount --bind ${home}/group /etc/group
        LD_LIBRARY_PATH=${packages}/usr/lib/${machine()}-linux-gnu exec ${packages}/usr/sbin/sshd -i -e -f ${home}/sshd_config`,
    });
    for (const file of ['bin/shoal', 'client/ssh', 'serve']) chmodSync(join(home, file), 0o755);
    server.#server.on('connection', (connection) => server.#serve(connection));
    await once(server.#server.listen(0, '127.0.0.1'), 'listening');
    server.setUser();
    server.configure();
    return server;
  }

  get port(): number {
    return (this.#server.address() as AddressInfo).port;
  }

  /** The client's variables, with which `ssh://host` is this server. */
  get environment() {
    return { HOME: this.home, DOCKER_CONFIG: '', PATH: `${this.home}/client:${process.env.PATH}` };
  }

  newKey(name: string): void {
    rmSync(join(this.home, name), { force: true });
    execFileSync('ssh-keygen', ['-q', '-t', 'ed25519', '-N', '', '-f', join(this.home, name)]);
  }

  setUser({ shell = '/bin/sh', isInGroup = true } = {}): void {
    writeFiles(this.home, {
      passwd: `root:*:0:0::/:/bin/sh\nadmin:*:64000:64000::/run/home:${shell}\nsshd:*:65533:65534::/run/sshd:/bin/false\n`,
      group: `docker:x:${socketGroup}:${isInGroup ? 'admin' : ''}\n`,
    });
  }

  /** Writes the client's ssh configuration. `settings` apply to `host`, but not to `jump`. */
  configure(...settings: string[]): void {
    const common = [
      'HostName 127.0.0.1',
      `Port ${this.port}`,
      'User admin',
      'BatchMode yes',
      'HostKeyAlias server',
    ];
    const files = [`IdentityFile ${this.home}/key`, `UserKnownHostsFile ${this.home}/known`];
    writeFileSync(
      join(this.home, 'config'),
      ['Host host', ...settings, 'Host *', ...common, ...files].join('\n'),
    );
    writeFileSync(join(this.home, 'known'), `server ${readFileSync(join(this.home, 'host-key.pub'))}`);
  }

  /** From now on, connections stay open and carry nothing. */
  cutPower(): void {
    this.#hasPower = false;
    this.silenceConnections();
  }

  /** Only new connections work, as after the client has changed its network. */
  silenceConnections(): void {
    for (const [connection, sshd] of this.#sessions) {
      connection.unpipe().resume();
      sshd.stdout!.unpipe();
    }
  }

  reboot(): void {
    for (const connection of this.#sessions.keys()) connection.destroy();
  }

  close(): void {
    this.#server.close();
    this.reboot();
    rmSync(this.home, { recursive: true });
  }

  #serve(connection: Socket): void {
    this.logins++;
    connection.on('error', () => {});
    if (!this.#hasPower) return void connection.resume();
    const sshd = spawn('unshare', ['--mount', join(this.home, 'serve')], {
      stdio: ['pipe', 'pipe', 'ignore'],
    });
    this.#sessions.set(connection, sshd);
    connection.pipe(sshd.stdin.on('error', () => {}));
    sshd.stdout.pipe(connection);
    connection.once('close', () => {
      sshd.stdin.destroy();
      sshd.stdout.destroy();
    });
  }
}
