/** Debian 13 hosts with sshd, and a user's own machine from which `shoal setup` reaches them. */
import { execFile } from 'node:child_process';
import { mkdirSync, realpathSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { writeContents } from '../../../deploy/package/contents.ts';
import { Terminal } from '../clients/terminal.ts';
import { DebianHost, DebianLab, type Root } from '../debian/debian-lab.ts';
import { firstStep } from '../debian/documented-commands.ts';
import { repositoryRoot } from '../lab.ts';
import { aptSource, npmRegistry, serveRepositories } from './repositories.ts';

const run = promisify(execFile);

export interface SetupHost {
  readonly root: Root;
  /** ufw is on, and only port 22 is open. */
  readonly hasUfw?: true;
  /** Only the user `admin` can log in, and sudo asks for `sudoPassword`. */
  readonly needsSudo?: true;
}

/** The password has characters that shells treat specially. The workstation has it in the file ~/sudo-password. */
export const sudoPassword = 'swordfish $HOME "quoted" \\n é';

/** An unprivileged user on a machine that has Node with npm, ssh and Shoal's npm package, but none of Debian's tools and no Docker. */
export class SetupWorkstation {
  readonly host: DebianHost;
  readonly #lab: DebianLab;

  constructor(lab: DebianLab) {
    this.#lab = lab;
    this.host = new DebianHost(lab, 89, 'bare', 'laptop');
  }

  /** Runs a shell script and returns its trimmed output. Rejects with all output when a command fails. */
  shell(script: string): Promise<string> {
    return this.host.shell(script, 'user');
  }

  /** Runs a shell script in a terminal. */
  terminal(script: string): Terminal {
    return new Terminal(this.host.command(`export TERM=xterm\n${script}`, 'user'), process.env);
  }

  async install(): Promise<void> {
    const { sharedDir, dataDir } = this.#lab;
    const contents = join(dataDir, 'npm-package');
    await writeContents(repositoryRoot, contents);
    await run('npm', ['pack', '--silent', '--pack-destination', sharedDir], { cwd: contents });
    // The machine's own Node comes with npm, and is usually older than the Node of the tests.
    const npm = (await run('sh', ['-c', 'command -v npm'])).stdout.trim();
    const programs = [realpathSync(join(dirname(npm), 'node')), dirname(dirname(realpathSync(npm)))];
    mkdirSync(join(sharedDir, 'node'));
    await run('cp', ['-rL', ...programs, join(sharedDir, 'node')]);
    await this.host.powerOn();
    await this.host.shell(`useradd --create-home user
      rm -f /usr/bin/{dpkg*,apt*,ar,xz*,zstd*,sudo,python3*,perl*}
      cp /mnt/node/node /usr/local/bin; ln -s /mnt/node/npm/bin/npm-cli.js /usr/local/bin/npm
      chown -R user /usr/local`);
    await this.shell(`printf '%s\\n' registry=${npmRegistry} audit=false update-notifier=false >.npmrc
      printf '%s\\n' '${sudoPassword}' >sudo-password
      mkdir -m 700 .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
      mkdir dist; ln -s /mnt dist/packages
      ${firstStep('1. Install the client')}`);
  }
}

export class SetupLab extends DebianLab {
  readonly workstation = new SetupWorkstation(this);
  /** For each host, the USER@ADDRESS that `shoal setup` takes. */
  readonly destinations: readonly string[];
  readonly #settings: readonly SetupHost[];

  constructor(name: string, hosts: readonly SetupHost[]) {
    super(
      name,
      hosts.map(({ root }) => root),
    );
    this.#settings = hosts;
    this.destinations = hosts.map((host, index) => `${userOf(host)}@${this.hosts[index]!.address}`);
  }

  override async up(): Promise<void> {
    await super.up();
    await Promise.all([serveRepositories(this), this.workstation.install()]);
    const userKey = await this.workstation.shell('cat .ssh/id_ed25519.pub');
    const knownHosts = await Promise.all(
      this.hosts.map(async (host, index) => {
        const hostKey = await host.shell(serverScript(this.#settings[index]!, userKey));
        return `${host.address} ${hostKey}`;
      }),
    );
    await this.workstation.shell(`echo '${knownHosts.join('\n')}' >.ssh/known_hosts`);
  }
}

function userOf({ needsSudo }: SetupHost): string {
  return needsSudo ? 'admin' : 'root';
}

/** Returns a script that prepares a server as its provider would, and prints its host key. */
function serverScript(host: SetupHost, userKey: string): string {
  const user = userOf(host);
  const addAdmin = `useradd --create-home --groups sudo --shell /bin/bash admin; echo 'admin:${sudoPassword}' | chpasswd`;
  return `echo '${aptSource}' >/etc/apt/sources.list
    ${host.needsSudo ? addAdmin : ''}
    ${host.hasUfw ? '{ ufw allow 22/tcp; ufw --force enable; } >&2' : ''}
    install -d -o ${user} -m 700 ~${user}/.ssh; echo '${userKey}' >~${user}/.ssh/authorized_keys
    ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key
    systemctl --quiet enable --now ssh
    cat /etc/ssh/ssh_host_ed25519_key.pub`;
}
