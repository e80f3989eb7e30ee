/** Follows docs/guides/password-manager.md with `pass` and a new GnuPG key. The tests build on each other. */
import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, symlinkSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { composeFolder, needsCompose } from '../../cli/compose/plugin.ts';
import { writeFiles } from '../../cli/compose/project-folder.ts';
import { containerFingerprint } from '../cluster.ts';
import { commandsIn } from '../debian/documented-commands.ts';
import { type Lab, type LabHost, type Output, repositoryRoot } from '../lab.ts';
import { idle, runInContainer, waitForRunning } from '../requests.ts';
import { safety } from '../safety.ts';

const page = 'docs/guides/password-manager.md';
const client = join(repositoryRoot, 'dist/cli/shoal.js');
/** Every password begins with this text, so that one search finds any of them. */
const marker = 'lab-password';
const emptySecret = /secret data must be larger than 0/;
/** The lab's own domain keeps the engine from asking for a public registry. */
const image = 'registry.lab.test/shop:1';
const [busybox, ...idleCommand] = idle as [string, ...string[]];

/** A user's home directory on a lab host, with a password store and the guide's project. */
class User {
  readonly home: string;
  readonly #host: LabHost;

  constructor(host: LabHost) {
    this.#host = host;
    this.home = join(dirname(host.dataDir), 'pass-user');
  }

  async prepare(): Promise<void> {
    const [, project] = /^```yaml\n([^`]+)/m.exec(readFileSync(join(repositoryRoot, page), 'utf8'))!;
    await this.#host.engine('tag', busybox, image);
    writeFiles(this.home, {
      'shop/compose.yaml': project!.replace(
        'shop:1',
        `${image}\n    command: ${JSON.stringify(idleCommand)}`,
      ),
      // The Debian package starts the client like this, and npm installs a link to it.
      'debian/shoal': `#!/bin/sh\nexec node -- ${client} "$@"\n`,
    });
    mkdirSync(join(this.home, 'npm'));
    symlinkSync(client, join(this.home, 'npm/shoal'));
    // GnuPG's agent starts here, because strace would wait for it to end. It ends with the lab.
    await this.#exec('npm', [
      'bash',
      '-ec',
      `chmod +x ~/debian/shoal
      gpg --batch --passphrase '' --quick-generate-key user@lab.test future-default
      pass init user@lab.test`,
    ]);
  }

  /** Stores a new password, which has characters that shells and env files treat specially. Returns the password. */
  async store(entry: string, lineOf = (password: string) => password): Promise<string> {
    const password = `${marker} $HOME #"${randomUUID()}`;
    const script = 'echo "$1" | pass insert --multiline --force "$0"';
    await this.#exec('npm', ['bash', '-c', script, entry, lineOf(password)]);
    return password;
  }

  /** Runs a command of the guide, and checks that no password is in its output, in any program's arguments or in a file. */
  async run(command: string, installation: 'npm' | 'debian' = 'npm'): Promise<void> {
    const trace = join(this.home, 'trace');
    const strace = ['strace', '-f', '--seccomp-bpf', '-e', 'trace=execve', '-s', '100000', '-o', trace];
    const { stdout, stderr } = await this.#exec(installation, [...strace, 'bash', '-c', command]);
    assert.match(readFileSync(trace, 'utf8'), /\["pass", "show"/);
    const search = await this.#host.exec('sh', '-c', `grep -rl ${marker} ${this.home} || true`);
    safety.equal(search.stdout, '');
    safety.doesNotMatch(stdout + stderr, new RegExp(marker));
  }

  #exec(installation: 'npm' | 'debian', command: readonly string[]): Promise<Output> {
    const folders = [join(this.home, installation), dirname(process.execPath), composeFolder, '/usr/bin'];
    const environment = [
      `HOME=${this.home}`,
      `TMPDIR=${this.home}`,
      `PATH=${folders.join(':')}`,
      `SHOAL_HOST=unix://${this.#host.shoalSocket}`,
    ];
    return this.#host.exec('env', '-i', '-C', join(this.home, 'shop'), ...environment, ...command);
  }
}

export function passwordManagerTests(labOf: () => Lab): void {
  const withVariable = (pattern: RegExp) => commandsIn(page, "A project's secrets", pattern)[0]!;
  const withPipe = (pattern: RegExp) => commandsIn(page, 'Several secrets in one entry', pattern)[0]!;
  const [create, update] = commandsIn(page, 'A secret outside of a project', /./) as [string, string];
  let host: LabHost;
  let user: User;

  needsCompose();
  before(async function () {
    if (!['pass', 'strace'].every((program) => existsSync(`/usr/bin/${program}`))) return this.skip();
    host = labOf().host(1);
    user = new User(host);
    await user.prepare();
  });

  async function secretIn(service: string, name: string): Promise<string> {
    const [task] = await waitForRunning(host, service, 1);
    return runInContainer(host, task!.Status.ContainerStatus!.ContainerID!, 'cat', `/run/secrets/${name}`);
  }

  /** Runs `command` with an entry that `pass` doesn't have. */
  async function assertRefusedWithoutEntry(command: string, reason: RegExp, installation?: 'debian') {
    const state = () => Promise.all([containerFingerprint(host), host.shoal('secret', 'ls', '--quiet')]);
    const before = await state();
    const failing = command.replace(/pass show [\w/-]+/, 'pass show missing');
    await safety.rejects(user.run(failing, installation), { code: 1, stderr: reason });
    safety.deepEqual(await state(), before);
  }

  async function assertDeploys(command: string, installation?: 'debian'): Promise<void> {
    const password = command.includes('--env-file')
      ? await user.store('shop/env', (value) => `API_KEY='${value}'`)
      : await user.store('shop/api-key');
    await user.run(command, installation);
    safety.equal(await secretIn('shop_web', 'api_key'), password);
  }

  for (const subcommand of ['compose', 'stack deploy']) {
    it(`${subcommand} takes a secret from a variable, and refuses an empty one`, async () => {
      const command = withVariable(new RegExp(`shoal ${subcommand}`));
      await assertDeploys(command);
      await assertRefusedWithoutEntry(command, emptySecret);
    });

    it(`${subcommand} rotates the secret from a piped env file, and refuses an empty pipe`, async () => {
      const command = withPipe(new RegExp(`^shoal ${subcommand}`));
      await assertDeploys(command, 'debian');
      await assertRefusedWithoutEntry(command, /empty pipe/, 'debian');
    });
  }

  it('reads a piped env file in an installation from npm', async () => {
    await host.shoal('stack', 'rm', 'shop');
    await assertDeploys(withPipe(/^node/));
  });

  it('deploys only when the password manager has succeeded', async () => {
    const [command] = commandsIn(page, 'If the password manager fails', /./) as [string];
    await assertDeploys(command);
    await assertRefusedWithoutEntry(command, /^Error: missing is not in the password store.\n$/);
  });

  it('creates and rotates a secret without its newline, and refuses an empty one', async () => {
    await assertRefusedWithoutEntry(create, emptySecret);
    const first = await user.store('smtp');
    await user.run(create);
    await host.shoal('service', 'create', '--name', 'mail', '--secret', 'smtp', image, ...idleCommand);
    safety.equal(await secretIn('mail', 'smtp'), first);
    await assertRefusedWithoutEntry(update, emptySecret);
    const second = await user.store('smtp');
    await user.run(update);
    safety.equal(await secretIn('mail', 'smtp'), second);
  });
}
