/** Debian hosts with sshd and traits, and a user's own machine from which `shoal setup` reaches them. */
import { execFile } from 'node:child_process';
import { mkdirSync, realpathSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { promisify } from 'node:util';
import { writeContents } from '../../../deploy/package/contents.ts';
import { Terminal } from '../clients/terminal.ts';
import { DebianHost, DebianLab } from '../debian/debian-lab.ts';
import { firstStep } from '../debian/documented-commands.ts';
import { repositoryRoot } from '../lab.ts';
import { unpackUutils } from '../power/uutils.ts';
import { aptSource, npmRegistry, serveRepositories } from './repositories.ts';
import { rootOf, Server, suiteOf } from './server.ts';
import type { HostTraits } from './trait-choice.ts';
import { sudoPassword } from './trait-table.ts';

const run = promisify(execFile);

/** An unprivileged user on a machine that has Node with npm, ssh and Shoal's npm package, but none of Debian's tools. */
export class SetupWorkstation {
  readonly host: DebianHost;
  readonly #lab: DebianLab;

  constructor(lab: DebianLab, hasDocker: boolean) {
    this.#lab = lab;
    this.host = new DebianHost(lab, 89, hasDocker ? 'trixie/full' : 'trixie/bare', 'laptop');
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
    const npm = (await run('sh', ['-c', 'command -v npm'])).stdout.trim();
    // Node needs this library, which a bare host lacks.
    const library = (await run('ldd', [process.execPath])).stdout.match(/\/\S+\/libatomic\.so\.1/) ?? [];
    const programs = [process.execPath, dirname(dirname(realpathSync(npm))), ...library];
    mkdirSync(join(sharedDir, 'node'));
    await run('cp', ['-rL', ...programs, join(sharedDir, 'node')]);
    await this.host.powerOn();
    await this.host.shell(`useradd --create-home user; ! getent group docker || usermod -aG docker user
      rm -f /usr/bin/{dpkg*,apt*,ar,xz*,zstd*,sudo,python3*,perl*}
      cp /mnt/node/node /usr/local/bin; ln -s /mnt/node/npm/bin/npm-cli.js /usr/local/bin/npm
      find /mnt/node -maxdepth 1 -name 'libatomic*' -exec cp {} /usr/local/lib ';'; ldconfig
      chown -R user /usr/local`);
    await this.shell(`printf '%s\\n' registry=${npmRegistry} audit=false update-notifier=false >.npmrc
      printf '%s\\n' '${sudoPassword}' >sudo-password
      mkdir -m 700 .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519
      mkdir dist; ln -s /mnt dist/packages
      ${firstStep('1. Install the client')}`);
  }

  /** Makes this machine its own jump host, and returns that host's line for known_hosts. */
  startBastion(): Promise<string> {
    return this.host.shell(`cp -p ~user/.ssh/{id_ed25519.pub,authorized_keys}; usermod --password '*' user
      ssh-keygen -A >&2; systemctl start ssh; echo "127.0.0.1 $(cat /etc/ssh/ssh_host_ed25519_key.pub)"`);
  }
}

export class SetupLab extends DebianLab {
  readonly workstation: SetupWorkstation;
  readonly #traits: HostTraits[];
  /** Each host's line in the user's known_hosts. */
  readonly #hostKeys = new Map<string, string>();

  constructor(name: string, hosts: readonly HostTraits[], { buildsImages = false } = {}) {
    super(name, hosts.map(rootOf));
    this.workstation = new SetupWorkstation(this, buildsImages);
    this.#traits = [...hosts];
  }

  /** For each host, the word that `shoal setup` takes. */
  get destinations(): string[] {
    return this.hosts.map((host) => this.serverOf(host).destination);
  }

  serverOf(host: DebianHost): Server {
    return new Server(host, this.#traits[this.hosts.indexOf(host)]!);
  }

  override async up(): Promise<void> {
    await super.up();
    this.share('/bin/busybox');
    await Promise.all([serveRepositories(this), this.workstation.install()]);
    await this.#prepare(this.hosts);
  }

  /** Replaces hosts with new servers at the same addresses. The user accepts their new keys. */
  async reinstall(hosts: readonly DebianHost[], traits: readonly HostTraits[]): Promise<void> {
    for (const [index, host] of hosts.entries()) this.#traits[this.hosts.indexOf(host)] = traits[index]!;
    await Promise.all(hosts.map((host, index) => host.reinstall(rootOf(traits[index]!))));
    await this.#prepare(hosts);
  }

  async #prepare(hosts: readonly DebianHost[]): Promise<void> {
    const { workstation } = this;
    const names = this.#traits.flat();
    if (names.includes('uutils')) await this.#shareUutils();
    if (names.includes('jump-host')) this.#hostKeys.set('bastion', await workstation.startBastion());
    const userKey = await workstation.shell('cat .ssh/id_ed25519.pub');
    await Promise.all(
      hosts.map(async (host) => {
        const source = await aptSource(this, suiteOf(this.#traits[this.hosts.indexOf(host)]!));
        this.#hostKeys.set(host.name, await host.shell(this.serverOf(host).script(userKey, source)));
      }),
    );
    const config = [
      'Host bastion',
      'HostName 127.0.0.1',
      ...this.hosts.map((one) => this.serverOf(one).sshConfig),
    ];
    await workstation.shell(`echo '${[...this.#hostKeys.values()].join('\n')}' >.ssh/known_hosts
      echo '${config.join('\n')}' >.ssh/config
      ${hosts.map((host) => this.serverOf(host).clientScript).join('\n')}`);
  }

  async #shareUutils(): Promise<void> {
    await unpackUutils();
    const files = ['deploy/engine/uutils/.', 'test/lab/setup/install-uutils.sh'];
    const folder = join(this.sharedDir, 'uutils');
    mkdirSync(folder, { recursive: true });
    await run('cp', ['-au', ...files, folder], { cwd: repositoryRoot });
  }
}
