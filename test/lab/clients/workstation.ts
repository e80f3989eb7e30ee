/**
 * A lab host that acts as a user's own machine. It has an engine, the docker CLI with Compose and buildx, `shoal` and ssh, but no
 * daemon.
 */

import { execFile } from 'node:child_process';
import { appendFileSync, existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { machine } from 'node:os';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { composeProgram, dockerFolder } from '../../cli/compose/plugin.ts';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { sshServerPackages } from '../images/real-images.ts';
import { type Lab, type LabHost, labMissing, type Output, repositoryRoot, waitFor } from '../lab.ts';
import { Terminal } from './terminal.ts';

export const buildxProgram = join(
  repositoryRoot,
  'deploy/engine/buildx/usr/libexec/docker/cli-plugins/docker-buildx',
);
const plugins = { 'docker-compose': composeProgram, 'docker-buildx': buildxProgram };
const user = 'lab-user';

/** Returns why a workstation can't run on this machine; undefined when it can. */
export function workstationMissing(): string | undefined {
  const programs = [...Object.values(plugins), join(dockerFolder, 'docker'), '/usr/bin/ssh'];
  const missing = programs.filter((program) => !existsSync(program));
  return labMissing() ?? (missing.length > 0 ? `it needs ${missing.join(', ')}` : undefined);
}

export class Workstation {
  readonly host: LabHost;
  readonly home: string;
  readonly #lab: Lab;
  #key: string | undefined;

  private constructor(lab: Lab, host: LabHost) {
    this.#lab = lab;
    this.host = host;
    this.home = homeOn(host);
  }

  static async on(lab: Lab, host: LabHost): Promise<Workstation> {
    await addUser(host);
    addPlugins(host);
    return new Workstation(lab, host);
  }

  /** Runs a command in `folder`, which is below the home directory. The command inherits none of this machine's environment. */
  run(folder: string, ...command: string[]): Promise<Output> {
    // Avoids `LabHost.exec`, whose timeout is too short for a layer of several gigabytes.
    const options = { env: this.#lab.environment, maxBuffer: 64 * 2 ** 20, timeout: 900_000 };
    const running = promisify(execFile)(this.#lab.scriptPath, this.#inside(folder, command), options);
    running.child.stdin?.end();
    return running;
  }

  /** Like `run`, but in a terminal. */
  terminal(folder: string, ...command: string[]): Terminal {
    return new Terminal([this.#lab.scriptPath, ...this.#inside(folder, command)], this.#lab.environment);
  }

  #inside(folder: string, command: readonly string[]): string[] {
    const environment = [`HOME=${this.home}`, `PATH=${pathOn(this.host)}`, 'NO_COLOR=1'];
    return ['exec', this.host.name, 'env', '-i', '-C', join(this.home, folder), ...environment, ...command];
  }

  /** Starts OpenSSH's server on `server`, which accepts the key of this workstation. Returns the value for `shoal -H`. */
  async authorizeAt(server: LabHost): Promise<string> {
    const [packages] = await Promise.all([
      sshServerPackages(),
      addUser(server),
      this.#lab.script('allow', '22', server.name),
    ]);
    const folder = homeOn(server);
    const hostKey = await newKey(server, join(folder, 'host-key'));
    this.#key ??= await newKey(this.host, join(this.home, '.ssh', 'id_ed25519'));
    appendFileSync(join(this.home, '.ssh/known_hosts'), `${server.name} ${hostKey}`);
    writeFiles(folder, {
      '.ssh/authorized_keys': this.#key,
      sshd_config: [
        `HostKey ${join(folder, 'host-key')}`,
        `ListenAddress ${server.address}`,
        'AuthenticationMethods publickey',
        // Compose opens a connection for each parallel request.
        'MaxStartups 1000',
        `AllowUsers ${user}`,
        `SetEnv PATH=${pathOn(server)} SHOAL_HOST=unix://${server.shoalSocket}`,
      ].join('\n'),
    });
    const log = join(folder, 'sshd.log');
    await server.exec('mkdir', '-m', '755', '/run/sshd');
    await server.exec(
      ...['env', `LD_LIBRARY_PATH=${join(packages, `usr/lib/${machine()}-linux-gnu`)}`],
      ...[join(packages, 'usr/sbin/sshd'), '-f', join(folder, 'sshd_config'), '-E', log],
    );
    await waitFor(`sshd (see ${log})`, 30_000, () => readFileSync(log, 'utf8').includes('listening on'));
    return `ssh://${user}@${server.name}`;
  }

  /** Creates a user of the cluster and gives its certificate to `shoal`. Returns the value for `shoal -H`. */
  async enrolAt(manager: LabHost, name: string, ...rights: string[]): Promise<string> {
    const file = join(this.home, `${name}.dockercontext`);
    await this.#lab.script('allow', '2376', manager.name);
    await manager.shoal('user', 'create', name, '-o', file, ...rights);
    mkdirSync(join(this.home, '.shoal'));
    await this.run('.', 'tar', '-xf', file, '-C', '.shoal', '--strip-components=2', 'tls');
    return `tcp://${manager.address}:2376`;
  }
}

export function homeOn(host: LabHost): string {
  return join(dirname(host.dataDir), 'home');
}

/** Gives the user's docker CLI on `host` Compose and buildx. */
export function addPlugins(host: LabHost): void {
  const folder = join(homeOn(host), '.docker', 'cli-plugins');
  mkdirSync(folder, { recursive: true });
  for (const [name, program] of Object.entries(plugins)) symlinkSync(program, join(folder, name));
}

function pathOn(host: LabHost): string {
  return [join(homeOn(host), 'bin'), dockerFolder, '/usr/bin', '/bin'].join(':');
}

/**
 * Gives root another name and home directory, on this host only. ssh finds its keys through the home directory in /etc/passwd, and would otherwise use
 * this machine's keys.
 */
async function addUser(host: LabHost): Promise<void> {
  const home = homeOn(host);
  const accounts = [`${user}:*:0:0::${home}:/bin/sh`, 'sshd:*:65533:65534::/run/sshd:/bin/false'];
  writeFiles(home, { passwd: [...accounts, readFileSync('/etc/passwd', 'utf8')].join('\n') });
  for (const folder of ['bin', '.ssh']) mkdirSync(join(home, folder));
  installShoal(host);
  await host.exec('mount', '--bind', join(home, 'passwd'), '/etc/passwd');
}

/** Puts `shoal` on the user's PATH on a workstation or an ssh server. */
export function installShoal(host: LabHost, nodeFlags: readonly string[] = []): void {
  const words = [process.execPath, ...nodeFlags, join(host.release, 'dist/cli/shoal.js')];
  const script = `#!/bin/sh\nexec ${words.map((word) => `'${word}'`).join(' ')} "$@"\n`;
  writeFileSync(join(homeOn(host), 'bin', 'shoal'), script, { mode: 0o755 });
}

/** Generates an ssh key at `path`, and returns the public key. */
async function newKey(host: LabHost, path: string): Promise<string> {
  await host.exec('ssh-keygen', '-q', '-t', 'ed25519', '-N', '', '-f', path);
  return readFileSync(`${path}.pub`, 'utf8');
}
